//go:build integration

package ctrd_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

// These tests run real containers under Troupe's own containerd shim, of which each pod has one. An empty ShimPath
// selects containerd's shim. m.spec(SANDBOX, ID, SCRIPT) is a busybox container, and m.restart restarts the agent. The
// pod p1 has the hostname host-p1, and "app" is an unprivileged user of the image. These helpers are in ctrd_test.go
// and real_test.go.

// shimOf returns the parent process of a running container.
func (m *testNode) shimOf(t *testing.T, id string) (pid int, name string) {
	t.Helper()
	c, err := m.Container(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", c.PID)) // a failure is reported below
	for line := range strings.Lines(string(status)) {
		_, _ = fmt.Sscanf(line, "PPid: %d", &pid)
	}
	program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
	if err != nil || pid <= 1 {
		t.Fatalf("the parent of %+v is %d: %v", c, pid, err)
	}
	return pid, filepath.Base(program)
}

// run executes a script in a container.
func (m *testNode) run(t *testing.T, id, script string, e container.ExecSpec) (output string, code int) {
	t.Helper()
	var out bytes.Buffer
	e.Command, e.Stdout = []string{"sh", "-c", script}, &out
	code, err := m.Exec(t.Context(), id, e)
	if err != nil {
		t.Errorf("exec %s: %v", script, err)
	}
	return out.String(), code
}

func TestAPodCanSwitchFromContainerdsShim(t *testing.T) {
	m := newTestNode(t)
	m.restart(t, func(c *ctrd.Config) { c.ShimPath = "" })
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "old", "sleep 1000"))
	m.restart(t, func(c *ctrd.Config) { c.ShimPath = ourShim(t) })
	var all sync.WaitGroup
	for _, id := range []string{"a", "b", "c"} { // they race to start the shim
		all.Go(func() { m.start(t, m.spec("p1", id, "sleep 1000")) })
	}
	all.Wait()
	shims := map[int]string{}
	for _, id := range []string{"old", "a", "b", "c"} {
		pid, name := m.shimOf(t, id)
		if shims[pid] = name; (name == container.Shim) == (id == "old") {
			t.Errorf("%s is run by %s", id, name)
		}
		if output, _ := m.run(t, id, "hostname", container.ExecSpec{}); output != "host-p1\n" {
			t.Errorf("%s printed %q", id, output)
		}
	}
	if len(shims) != 2 {
		t.Errorf("shims: %v; want one of each kind", shims)
	}
}

func TestAShimThatIsKilledLeavesNothing(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	sockets := func() int {
		all, _ := filepath.Glob("/run/containerd/s/*") // the pattern is valid
		return len(all)
	}
	before := sockets()
	m.start(t, m.spec("p1", "c1", "sleep 1000"))
	c, err := m.Container(t.Context(), "c1")
	shim, _ := m.shimOf(t, "c1")
	if err := errors.Join(err, syscall.Kill(shim, syscall.SIGKILL)); err != nil {
		t.Fatal(err)
	}
	must.Eventually(t, waitTimeout, "the container's process, runc's state and the shim's socket are gone", func() bool {
		arguments, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", c.PID)) // a zombie has none
		_, statErr := os.Stat(filepath.Join("/run/containerd/runc", m.config.Namespace, "c1"))
		return len(arguments) == 0 && statErr != nil && sockets() <= before
	})
	must.Eventually(t, waitTimeout, "the container has exited", func() bool {
		c, err := m.Container(t.Context(), "c1") // fails until containerd has noticed
		return err == nil && c.State == container.Exited
	})
	if out := m.output(t, m.spec("p1", "c2", "echo again")); out != "again\n" {
		t.Errorf("the pod's next container printed %q", out)
	}
}

// The processes run concurrently under one shim, and exit before runc does.
func TestShortProcessesKeepTheirCodeAndOutput(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "long", "sleep 1000"))
	var all sync.WaitGroup
	for n := 1; n <= 12; n++ {
		script, want := fmt.Sprintf("echo %d; exit %[1]d", n), fmt.Sprintln(n)
		all.Go(func() {
			output, code := m.run(t, "long", script, container.ExecSpec{TTY: n%2 == 0})
			if code != n || strings.ReplaceAll(output, "\r", "") != want {
				t.Errorf("%s printed %q and exited with %d", script, output, code)
			}
		})
		all.Go(func() {
			id := fmt.Sprint("c", n)
			m.start(t, m.spec("p1", id, script))
			if c := m.waitExit(t, id); int(c.ExitCode) != n {
				t.Errorf("%s exited with %d, want %d", id, c.ExitCode, n)
			}
			must.Eventually(t, waitTimeout, "the output of "+id, func() bool { return m.logs.outputOf(id) == want })
		})
	}
	all.Wait()
}

func TestShimSetsUpStdioAndEnvironment(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	s := m.spec("p1", "c1", "sleep 1000")
	s.Security.User = "app"
	m.start(t, s)
	shim, _ := m.shimOf(t, "c1")
	files := func() int {
		all, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", shim))
		return len(all)
	}
	before := files()
	noise := make([]byte, 3<<20)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(noise)
	open, keep := io.Pipe()
	defer keep.Close()
	for _, c := range []struct {
		name, script string
		with         container.ExecSpec
		want         string
	}{
		// The output is the three standard descriptors, an empty mask and two counts of zero.
		{"no file, signal mask or variable leaks from the shim", `ls /proc/1/fd; grep SigBlk /proc/self/status; grep -c -e GOMAXPROCS -e GOGC /proc/1/environ; env | grep -c -e GOMAXPROCS -e GOGC`, container.ExecSpec{}, "0\n1\n2\nSigBlk:\t0000000000000000\n0\n0\n"},
		// 141 is 128 + SIGPIPE.
		{"SIGPIPE is not ignored", `(yes; echo $? >&3) 3>/dev/shm/code | true; cat /dev/shm/code`, container.ExecSpec{}, "141\n"},
		{"input larger than the pipe buffers", "cat", container.ExecSpec{Stdin: bytes.NewReader(noise)}, string(noise)},
		{"stdin and stdout can be reopened", "sleep 0.1; cat /dev/stdin >/dev/stdout", container.ExecSpec{Stdin: strings.NewReader("again")}, "again"},
		{"exec returns while a child holds stdout", "sleep 1000 & echo left", container.ExecSpec{}, "left\n"},
		{"exec returns while stdin is open", "echo done", container.ExecSpec{Stdin: open}, "done\n"},
		{"the terminal can be closed and reopened", `t=$(tty); exec </dev/null >/dev/null 2>&1; sleep 0.3; echo back >$t`, container.ExecSpec{TTY: true}, "back\r\n"},
	} {
		if output, _ := m.run(t, "c1", c.script, c.with); output != c.want {
			t.Errorf("%s: got %d bytes, %.200q; want %.200q", c.name, len(output), output, c.want)
		}
	}
	if _, err := m.Exec(t.Context(), "c1", container.ExecSpec{Command: []string{"no-such"}, Stdin: strings.NewReader(""), TTY: true}); !errors.Is(err, container.ErrInvalid) {
		t.Errorf("a missing command: got %v, want ErrInvalid", err)
	}
	must.Eventually(t, waitTimeout, "the shim has closed their files", func() bool { return files() <= before+1 }) // its connection for events may be new
}

func TestHostPIDChildrenAreKilledOnExit(t *testing.T) {
	m := newTestNode(t)
	spec := sandboxSpec("p1")
	spec.HostPID = true
	m.sandbox(t, spec)
	m.start(t, m.spec("p1", "c1", "sleep 1000 & echo $!"))
	m.waitExit(t, "c1")
	must.Eventually(t, waitTimeout, "the child has exited", func() bool {
		var pid int
		_, err := fmt.Sscan(m.logs.outputOf("c1"), &pid)
		return err == nil && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH)
	})
}

// blockedWriter blocks writes until from is closed.
type blockedWriter struct {
	bytes.Buffer
	from <-chan struct{}
}

func (l *blockedWriter) Write(p []byte) (int, error) {
	<-l.from
	return l.Buffer.Write(p)
}

func TestASlowReaderGetsAllExecOutput(t *testing.T) {
	for name, shim := range map[string]string{"Troupe's shim": ourShim(t), "containerd's shim": ""} {
		t.Run(name, func(t *testing.T) {
			m := newTestNode(t)
			m.restart(t, func(c *ctrd.Config) { c.ShimPath = shim })
			m.sandbox(t, sandboxSpec("p1"))
			m.start(t, m.spec("p1", "c1", "sleep 1000"))
			const size = 120_000 // more than its FIFO holds, less than that and its pipe
			unblock := make(chan struct{})
			out := &blockedWriter{from: unblock}
			defer time.AfterFunc(4*time.Second, func() { close(unblock) }).Stop() // longer than the shim's drain timeout of 2 s
			_, err := m.Exec(t.Context(), "c1", container.ExecSpec{
				Command: []string{"sh", "-c", fmt.Sprint("sleep 1000 & head /dev/zero -c ", size)}, Stdout: struct{ io.Writer }{out},
			})
			if err != nil || out.Len() != size {
				t.Errorf("got %d bytes, %v; want %d", out.Len(), err, size)
			}
		})
	}
}

// runcProcesses returns the /proc directories of a container's runc processes.
func runcProcesses(m *testNode, id string) (all []string) {
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, file := range files {
		line, _ := os.ReadFile(file) // the process may have exited
		if bytes.Contains(line, []byte("/runc/"+m.config.Namespace+"\x00")) && bytes.HasSuffix(line, []byte("\x00"+id+"\x00")) {
			all = append(all, filepath.Dir(file))
		}
	}
	return all
}

// /etc/passwd is a FIFO, so runc blocks on it and can be inspected.
// runc runs in a view, a mount namespace with only the paths that it needs, unless a mount has propagation.
func TestAHungStartCanBeKilled(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	fifo := filepath.Join(t.TempDir(), "passwd")
	if err := syscall.Mkfifo(fifo, 0o644); err != nil {
		t.Fatal(err)
	}
	for id, propagation := range map[string]string{"plain": "", "follows": "rslave"} {
		s := m.spec("p1", id, "sleep 1000")
		s.Mounts = []container.Mount{{HostPath: fifo, ContainerPath: "/etc/passwd", Propagation: propagation}}
		if err := m.Create(t.Context(), s); err != nil {
			t.Fatal(err)
		}
		failed := make(chan error, 1)
		go func() { failed <- m.Start(t.Context(), id) }()
		var writer *os.File
		must.Eventually(t, waitTimeout, "runc opens the file", func() bool {
			writer, _ = os.OpenFile(fifo, os.O_WRONLY|syscall.O_NONBLOCK, 0)
			return writer != nil
		})
		defer writer.Close()
		found := runcProcesses(m, id)
		if len(found) != 1 {
			t.Fatalf("%s: got the runc processes %v, want one", id, found)
		}
		if _, err := os.Stat(found[0] + "/root/var"); (err == nil) != (propagation != "") {
			t.Errorf("%s: stat /var as runc: %v; want it visible only with propagation", id, err)
		}
		if out := m.output(t, m.spec("p1", id+"-beside", "echo runs")); out != "runs\n" {
			t.Errorf("another container of the pod printed %q", out)
		}
		if propagation == "" {
			err := m.Signal(t.Context(), id, syscall.SIGKILL)
			if c := m.waitExit(t, id); err != nil || c.ExitCode != 137 { // and so it is not started again
				t.Errorf("got %+v, %v; want exit code 137", c, err)
			}
		}
		if err := m.Remove(t.Context(), id); err != nil {
			t.Error(err)
		}
		if err := <-failed; !errors.Is(err, container.ErrNotReady) {
			t.Errorf("start of %s: %v; want ErrNotReady", id, err)
		}
		must.Eventually(t, waitTimeout, "runc has closed the FIFO", func() bool {
			_, err := writer.WriteString("#")
			return errors.Is(err, syscall.EPIPE)
		})
	}
}

// conda's runc has libraries outside the view. A wrapper that calls a runc outside the view simulates that.
func TestRuncFallsBackToTheHostsMounts(t *testing.T) {
	runc, err := exec.LookPath("runc")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	source := fmt.Sprintf(`#include <stdio.h>
#include <unistd.h>
int main(int n, char **args) { execv(%q, args); perror("runc"); return 127; }`, dir+"/runc")
	compile := exec.Command("sh", "-ec", `cp "$0" runc; gcc -o front -x c -`, runc)
	compile.Dir, compile.Stdin = dir, strings.NewReader(source)
	if out, err := compile.CombinedOutput(); err != nil {
		t.Fatalf("compile the runc wrapper: %v: %s", err, out)
	}
	if err := syscall.Mount(dir+"/front", runc, "", syscall.MS_BIND, ""); err != nil { // only in the tests' mount namespace
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(runc, syscall.MNT_DETACH) })
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c1", "echo runs; echo well >&2"))
	m.waitExit(t, "c1")
	must.Eventually(t, waitTimeout, "the log has both lines", func() bool {
		return strings.Contains(m.logs.outputOf("c1"), "runs") && strings.Contains(m.logs.outputOf("c1"), "well")
	})
	if output := m.logs.outputOf("c1"); strings.Contains(output, "runc") {
		t.Errorf("the container's log has the error of runc's first attempt: %q", output)
	}
}

func TestUnsupportedShimOperationIsExplained(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c1", "sleep 1000"))
	output, err := exec.CommandContext(t.Context(), "ctr", "-a", m.config.Address, "-n", m.config.Namespace, "tasks", "pause", "c1").CombinedOutput()
	if err == nil || !strings.Contains(string(output), "--runtimes runc=io.containerd.runc.v2") {
		t.Errorf("ctr tasks pause: %s, %v; want an error that suggests containerd's shim", output, err)
	}
	if output, _ := m.run(t, "c1", "echo on", container.ExecSpec{}); output != "on\n" {
		t.Errorf("afterwards the container printed %q", output)
	}
}
