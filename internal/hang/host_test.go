package hang

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

// The child inherits its socket, as the ingress proxy does.
func TestKillingAListener(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a b")
	listener := must.Get(net.ListenUnix("unix", &net.UnixAddr{Name: path}))(t)
	defer listener.Close()
	file := must.Get(listener.File())(t)
	defer file.Close()
	child := exec.Command("sleep", "600")
	child.ExtraFiles = []*os.File{file}
	must.Succeed(t, child.Start())
	t.Cleanup(func() {
		_ = child.Process.Kill()
		_ = child.Wait()
	})

	h, pid := newLinux(""), child.Process.Pid
	if err := h.kill(pid, ListenerOf(path+"2")); !errors.Is(err, os.ErrProcessDone) {
		t.Errorf("killing a process that is not the listener: got %v, want ErrProcessDone", err)
	}
	must.Eventually(t, time.Minute, "the child has run and sleeps", func() bool {
		s := h.sample(pid)
		return s.exists && s.ran > 0 && !s.runnable
	})
	must.Succeed(t, h.kill(pid, ListenerOf(path)))
	must.Eventually(t, time.Minute, "the zombie counts as exited", func() bool { return !h.sample(pid).exists })
}
