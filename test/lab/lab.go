// Package lab runs several hosts on one machine, for tests and benchmarks with real containers. Each host runs a
// real agent with its own network namespace, directories, cgroup and containerd namespace. The package needs root,
// and reports leaks as test failures.
package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/envtest"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// TB is the subset of [testing.TB] that the lab needs. Programs other than tests can implement it.
type TB interface {
	Helper()
	Logf(format string, args ...any)
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
	Failed() bool
	Cleanup(f func())
}

// Root returns the repository's root directory.
func Root() (string, error) { return repo.Root() }

// built returns the path of a file in bin. If the file is missing, it fails the test and names the make target.
func built(t TB, target string, path ...string) string {
	t.Helper()
	root, err := Root()
	if err != nil {
		t.Fatalf("%v", err)
	}
	p := filepath.Join(append([]string{root, "bin"}, path...)...)
	if _, err := os.Stat(p); err != nil {
		t.Fatalf("%s is not built: call \"make %s\"", p, target)
	}
	return p
}

// program is a built program's path.
func program(t TB, name string) string {
	t.Helper()
	return built(t, "build", name)
}

// Client returns the path of a third-party client program.
func Client(t TB, name string) string {
	t.Helper()
	return built(t, "clients", "clients", name)
}

// Kubectl is the path of kubectl: the one on the PATH, or else the one that make built.
func Kubectl(t TB) string {
	t.Helper()
	if p, err := exec.LookPath("kubectl"); err == nil {
		return p
	}
	return built(t, "kubectl", "clients", "kubectl")
}

// KubeProxy is the path of kube-proxy.
func KubeProxy(t TB) string {
	t.Helper()
	return built(t, "kube-proxy", "kube-proxy")
}

// StuckActorPrograms is [Options.Programs] for an agent with an actor that blocks once the file
// $STUCK_ACTOR_TRIGGER exists.
func StuckActorPrograms(t TB) string {
	t.Helper()
	return built(t, "stuck-actor", "stuck-actor")
}

// Image is the path of an image archive.
func Image(t TB, name string) string {
	t.Helper()
	return built(t, "images", "images", name+".tar")
}

// checkPrerequisites fails the test without root, isolation or the required programs.
func checkPrerequisites(t TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Fatalf("tests on real containers need root: network namespaces, mounts, cgroups")
	}
	if testing.Testing() && !envtest.Isolated() {
		t.Fatalf(`this test would see the host's containerd and the user's credentials: run it with make, or add -exec "$PWD/test/isolate" to "go test"`)
	}
	for _, c := range []string{"containerd", "runc", "nft", "nsenter"} {
		if _, err := exec.LookPath(c); err != nil {
			t.Fatalf("tests on real containers need %s (\"make up\" installs it)", c)
		}
	}
}

// shortDir creates a temporary directory whose path is short enough for unix sockets.
func shortDir(t TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "lab")
	if err != nil {
		t.Fatalf("%v", err)
	}
	return dir
}

// Containerd is a containerd daemon that hosts can share.
type Containerd struct {
	t       TB
	dir     string
	Address string
	process *exec.Cmd
	ended   chan struct{}
	host    *Host // whose network it uses, if any
}

// StartContainerd runs containerd until the test ends. Its hostNetwork pods have no connectivity; a test that
// needs it calls [Containerd.MoveTo], or lets the agent run its own containerd.
func StartContainerd(t TB) *Containerd {
	t.Helper()
	checkPrerequisites(t)
	Admit(t, 1)
	c := &Containerd{t: t, dir: shortDir(t)}
	c.Address = filepath.Join(c.dir, "c.sock")
	config := fmt.Sprintf(`version = 2
root = %q
state = %q
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
[grpc]
  address = %q
[ttrpc]
  address = %q
`, filepath.Join(c.dir, "root"), filepath.Join(c.dir, "state"), c.Address, c.Address+".ttrpc")
	if err := os.WriteFile(filepath.Join(c.dir, "config.toml"), []byte(config), 0o644); err != nil {
		t.Fatalf("%v", err)
	}
	t.Cleanup(c.remove)
	c.Start()
	return c
}

// Start starts or restarts containerd, and waits until it responds.
func (c *Containerd) Start() {
	c.t.Helper()
	log, err := os.OpenFile(filepath.Join(c.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		c.t.Fatalf("%v", err)
	}
	defer log.Close()
	c.process = exec.Command("containerd", "--config", filepath.Join(c.dir, "config.toml"))
	if c.host != nil {
		c.process = c.host.Command(context.Background(), c.process.Path, c.process.Args[1:]...)
	}
	c.process.Stdout, c.process.Stderr = log, log
	// Shield it from Ctrl-C. Pods with hostNetwork inherit its network namespace, which must not be the machine's.
	c.process.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Cloneflags: syscall.CLONE_NEWNET}
	if err := c.process.Start(); err != nil {
		c.t.Fatalf("containerd: %v", err)
	}
	ended := make(chan struct{})
	c.ended = ended
	go func() {
		_ = c.process.Wait()
		close(ended)
	}()
	Eventually(c.t, waitTimeout, "containerd answers", func() error {
		_, err := c.ctr("version")
		return err
	})
}

// MoveTo restarts containerd in the network namespace of its only host.
func (c *Containerd) MoveTo(h *Host) {
	c.t.Helper()
	c.Kill()
	c.host = h
	c.Start()
}

// PID returns containerd's process ID.
func (c *Containerd) PID() int { return c.process.Process.Pid }

// Kill stops containerd with SIGKILL. Containers keep running.
func (c *Containerd) Kill() {
	c.t.Helper()
	if err := c.process.Process.Kill(); err != nil {
		c.t.Fatalf("kill containerd: %v", err)
	}
	<-c.ended
}

func (c *Containerd) ctr(args ...string) (string, error) {
	return output(exec.Command("ctr", append([]string{"--address", c.Address}, args...)...))
}

// remove checks that no host leaked a namespace, and stops containerd.
func (c *Containerd) remove() {
	c.t.Helper()
	if left, err := c.ctr("namespace", "ls", "-q"); err != nil {
		c.t.Errorf("containerd: %v", err)
	} else if left = strings.TrimSpace(left); left != "" {
		c.t.Errorf("namespaces left in containerd: %s", strings.Fields(left))
	}
	if c.process != nil {
		_ = c.process.Process.Signal(unix.SIGTERM)
		select {
		case <-c.ended:
		case <-time.After(time.Minute):
			c.t.Logf("containerd does not end by SIGTERM")
			_ = c.process.Process.Kill()
			<-c.ended
		}
	}
	removeDir(c.t, c.dir)
}

// output runs a command and returns its standard output. An error includes both output streams.
func output(c *exec.Cmd) (string, error) {
	var out, errOut bytes.Buffer
	c.Stdout, c.Stderr = &out, &errOut
	if err := c.Run(); err != nil {
		return out.String(), fmt.Errorf("%s: %w: %s%s", strings.Join(c.Args, " "), err, out.String(), errOut.String())
	}
	return out.String(), nil
}

// exitCode returns a command's exit code, or -1 if it did not exit normally.
func exitCode(err error) int {
	if err == nil {
		return 0
	}
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return exit.ExitCode()
	}
	return -1
}

// withTimeout returns a context for one command.
func withTimeout(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), d)
}
