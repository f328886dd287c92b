package shim

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/troupe-sh/troupe/internal/hugepages"
	"github.com/troupe-sh/troupe/runtime/internal/runcstate"
	"github.com/troupe-sh/troupe/runtime/shim/view"
)

// runc invokes the runc binary for one container.
type runc struct {
	children  *children
	namespace string
	bundle    bundle
	id        string
	view      viewSpec // the host paths of the minimal mount namespace that runc runs in
}

// environment returns the environment of the shim and of runc. Neither benefits from a second CPU, which only
// adds scheduling overhead. With NOTIFY_SOCKET, runc would wait for the container to report readiness.
// GOGC is meant for containerd, and would make runc collect garbage during its short run.
func environment() []string {
	env := slices.DeleteFunc(os.Environ(), func(e string) bool {
		name, _, _ := strings.Cut(e, "=")
		return slices.Contains([]string{"GOMAXPROCS", "NOTIFY_SOCKET", "GOGC"}, name)
	})
	return hugepages.Disable(append(env, "GOMAXPROCS=1"))
}

// withTempDir calls f with a temporary directory for one runc invocation.
func (r runc) withTempDir(f func(dir string) error) error {
	dir, err := os.MkdirTemp(string(r.bundle), "runc")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	return f(dir)
}

// call runs runc with args, which begin with the subcommand. Missing standard streams are connected to /dev/null.
func (r runc) call(ctx context.Context, dir string, files *stdio, args ...string) error {
	path, err := exec.LookPath("runc")
	if err != nil {
		return err
	}
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer null.Close()
	attr := &syscall.ProcAttr{Dir: dir, Env: environment()}
	for _, f := range files.processEnds {
		attr.Files = append(attr.Files, cmp.Or(f, null).Fd())
	}
	root, log := filepath.Join(runcstate.Root, r.namespace), filepath.Join(dir, "log")
	if err := os.MkdirAll(root, 0o700); err != nil {
		return err
	}
	var end exit
	run := func() {
		end, err = r.execute(ctx, path, append([]string{"--root", root, "--log", log, "--log-format", "json"}, args...), attr)
	}
	needs := append([]string{root}, r.view.bundlePaths...)
	if args[0] == "run" {
		needs = append(needs, r.view.startPaths...)
	}
	// A view (a minimal mount namespace) is only an optimization. Use the host's mounts if there can be no view, or if
	// runc failed there before opening its log, as when its libraries are outside the view.
	ranInView := false
	if r.view.blankNamespace != "" && view.Runs(path) {
		viewErr := view.In(ctx, r.view.blankNamespace, needs, run)
		ranInView = viewErr == nil
	}
	if errors.Is(err, errRuncHung) {
		return err
	}
	_, statErr := os.Stat(log)
	failedWithoutLog := statErr != nil && (err != nil || end.code != 0)
	if !ranInView || failedWithoutLog {
		// The output of a failed attempt in the view must not pass for the output of the process.
		files.dropOutput()
		run()
	}
	if err != nil || end.code == 0 {
		return err
	}
	return lastError(log, fmt.Errorf("runc %s exited with code %d", args[0], end.code))
}

// execute runs the runc binary until it exits or hangs. If ctx is done first, it kills runc and its children.
func (r runc) execute(ctx context.Context, path string, args []string, attr *syscall.ProcAttr) (exit, error) {
	if ctx.Err() != nil {
		return exit{}, context.Cause(ctx)
	}
	program, err := r.children.start(path, args, attr)
	if err != nil {
		return exit{}, err
	}
	unregister := context.AfterFunc(ctx, func() { r.children.killWithChildren(program) })
	defer unregister()
	return r.await(program)
}

// lastError returns the last error in a runc log, or fallback if there is none.
func lastError(log string, fallback error) error {
	text, _ := os.ReadFile(log) // runc may have ended before it wrote one
	for line := range bytes.Lines(text) {
		var entry struct{ Level, Msg string }
		if json.Unmarshal(line, &entry) == nil && (entry.Level == "error" || entry.Level == "fatal") {
			fallback = errors.New(strings.TrimSpace(entry.Msg))
		}
	}
	return fallback
}

// start runs the container or, given a process spec, an exec process in it.
func (r runc) start(ctx context.Context, process []byte, files *stdio) (started *child, err error) {
	if _, err := os.Stat(filepath.Join(runcstate.Root, r.namespace, r.id)); err == nil && process == nil {
		if err := r.delete(false); err != nil { // left by a shim that was killed
			return nil, err
		}
	}
	err = r.withTempDir(func(dir string) error {
		args := []string{"run", "--bundle", string(r.bundle)}
		if process != nil {
			processFile := filepath.Join(dir, "process")
			args = []string{"exec", "--process", processFile}
			if err := os.WriteFile(processFile, process, 0o600); err != nil {
				return err
			}
		}
		args = append(args, "--detach", "--pid-file", filepath.Join(dir, "pid"))
		var terminal *consoleSocket
		if files.terminal {
			if terminal, err = newConsoleSocket(dir); err != nil {
				return err
			}
			defer terminal.close()
			args = append(args, "--console-socket", terminal.path)
		}
		// runc detaches, so the process can exit before its PID has been read. adopt still gets its exit status.
		started, err = r.children.adopt(func() (int, error) {
			err := r.call(ctx, dir, files, append(args, r.id)...)
			if errors.Is(err, errRuncHung) && process == nil {
				return r.settleHungStart()
			}
			if err != nil {
				return 0, err
			}
			pid, err := os.ReadFile(filepath.Join(dir, "pid"))
			if err != nil {
				return 0, err
			}
			return strconv.Atoi(strings.TrimSpace(string(pid)))
		})
		if err != nil || terminal == nil {
			return err
		}
		console, err := terminal.receive()
		if err != nil {
			_ = r.children.signal(started, syscall.SIGKILL) // unless it has ended
			return fmt.Errorf("set up the terminal: %w", err)
		}
		files.attach(console)
		return nil
	})
	return started, err
}

func (r runc) callWithoutIO(args ...string) error {
	return r.withTempDir(func(dir string) error { return r.call(context.Background(), dir, &stdio{}, args...) })
}

// delete deletes the container, if runc knows it. It avoids --force for an exited container, because that
// takes 100 ms.
func (r runc) delete(ended bool) error {
	if ended && r.callWithoutIO("delete", r.id) == nil {
		return nil
	}
	return r.callWithoutIO("delete", "--force", r.id)
}

func (r runc) killAll(s syscall.Signal) error {
	return r.callWithoutIO("kill", "--all", r.id, strconv.Itoa(int(s)))
}

// update applies OCI resources, given as JSON.
func (r runc) update(ctx context.Context, resources []byte) error {
	return r.withTempDir(func(dir string) error {
		file := filepath.Join(dir, "resources")
		if err := os.WriteFile(file, resources, 0o600); err != nil {
			return err
		}
		return r.call(ctx, dir, &stdio{}, "update", "--resources", file, r.id)
	})
}
