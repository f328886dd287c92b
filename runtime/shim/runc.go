package shim

import (
	"bytes"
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
)

// runcRoot is where runc keeps containers, as with containerd's own shim.
const runcRoot = "/run/containerd/runc"

// runc is the program, for one container.
type runc struct {
	children  *children
	namespace string
	bundle    bundle
	id        string
}

// environment is that of the shim and of runc. Neither has work for a second core, to
// look for which costs. With systemd's socket runc would wait for a word of the container.
func environment() []string {
	return append(slices.DeleteFunc(os.Environ(), func(e string) bool {
		return strings.HasPrefix(e, "GOMAXPROCS=") || strings.HasPrefix(e, "NOTIFY_SOCKET=")
	}), "GOMAXPROCS=1")
}

// withFiles gives f a directory for what one run of runc reads and writes.
func (r runc) withFiles(f func(dir string) error) error {
	dir, err := os.MkdirTemp(string(r.bundle), "runc")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	return f(dir)
}

// call runs runc. Of its standard files those that are nil lead nowhere.
func (r runc) call(dir string, standard [3]*os.File, args ...string) error {
	path, err := exec.LookPath("runc")
	if err != nil {
		return err
	}
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer null.Close()
	attr := &syscall.ProcAttr{Dir: string(r.bundle), Env: environment()}
	for _, f := range standard {
		if f == nil {
			f = null
		}
		attr.Files = append(attr.Files, f.Fd())
	}
	log, err := filepath.Abs(filepath.Join(dir, "log"))
	if err != nil {
		return err
	}
	end, err := r.children.run(path, append([]string{"--root", filepath.Join(runcRoot, r.namespace), "--log", log, "--log-format", "json"}, args...), attr)
	if err != nil || end.code == 0 {
		return err
	}
	return lastError(log, fmt.Errorf("runc %s has ended with %d", args[0], end.code))
}

// lastError is the one in a log of runc's, if it has any.
func lastError(log string, otherwise error) error {
	text, _ := os.ReadFile(log) // runc may have ended before it wrote one
	for line := range bytes.Lines(text) {
		var entry struct{ Level, Msg string }
		if json.Unmarshal(line, &entry) == nil && (entry.Level == "error" || entry.Level == "fatal") {
			otherwise = errors.New(strings.TrimSpace(entry.Msg))
		}
	}
	return otherwise
}

// start runs the container, or with a specification one more process in it.
func (r runc) start(process []byte, files *stdio) (started *child, err error) {
	err = r.withFiles(func(dir string) error {
		args := []string{"run", "--bundle", string(r.bundle)}
		if process != nil {
			args = []string{"exec", "--process", filepath.Join(dir, "process")}
			if err := os.WriteFile(args[2], process, 0o600); err != nil {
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
		started, err = r.children.adopt(func() (int, error) {
			if err := r.call(dir, files.theirs, append(args, r.id)...); err != nil {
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
			return fmt.Errorf("its terminal: %w", err)
		}
		files.attach(console)
		return nil
	})
	return started, err
}

func (r runc) do(args ...string) error {
	return r.withFiles(func(dir string) error { return r.call(dir, [3]*os.File{}, args...) })
}

// delete is no error where runc knows of no such container.
func (r runc) delete() error { return r.do("delete", "--force", r.id) }

func (r runc) killAll(s syscall.Signal) error {
	return r.do("kill", "--all", r.id, strconv.Itoa(int(s)))
}

// update takes the resources of an OCI specification.
func (r runc) update(resources []byte) error {
	return r.withFiles(func(dir string) error {
		file := filepath.Join(dir, "resources")
		if err := os.WriteFile(file, resources, 0o600); err != nil {
			return err
		}
		return r.call(dir, [3]*os.File{}, "update", "--resources", file, r.id)
	})
}

// pids are those of all processes in the container.
func (r runc) pids() (all []uint32, err error) {
	err = r.withFiles(func(dir string) error {
		out, err := os.Create(filepath.Join(dir, "out"))
		if err != nil {
			return err
		}
		if err := errors.Join(r.call(dir, [3]*os.File{1: out}, "ps", "--format", "json", r.id), out.Close()); err != nil {
			return err
		}
		text, err := os.ReadFile(out.Name())
		if err != nil {
			return err
		}
		return json.Unmarshal(text, &all)
	})
	return all, err
}
