//go:build integration

package ctrd

import (
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/troupe-sh/troupe/internal/envtest"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
)

// signalDirectly saves a call of runc. A PID can be reused, so the process must be in the container's cgroup. Under
// another runtime, the PID may not be the container's main process.
func TestOnlyAContainersOwnProcessIsSignaledDirectly(t *testing.T) {
	group := "/" + envtest.UniqueName() + "/c"
	t.Cleanup(func() { must.Succeed(t, cgroup.Remove(path.Dir(group))) })
	must.Succeed(t, cgroup.Make(group, container.Resources{}))
	sleep := exec.CommandContext(t.Context(), "sleep", "60")
	must.Succeed(t, sleep.Start())
	cached := &cachedContainer{cgroup: group, usesRunc: true}
	cached.pid.Store(uint32(sleep.Process.Pid))
	if cached.signalDirectly(syscall.SIGUSR1) {
		t.Error("a process outside the container's cgroup got a signal")
	}
	controller := "pids"
	if cgroup.Unified() {
		controller = ""
	}
	must.Succeed(t, os.WriteFile(filepath.Join("/sys/fs/cgroup", controller, group, "cgroup.procs"), []byte(strconv.Itoa(sleep.Process.Pid)), 0))
	if cached.usesRunc = false; cached.signalDirectly(syscall.SIGUSR1) {
		t.Error("the process of another runtime got a signal")
	}
	if cached.usesRunc = true; !cached.signalDirectly(syscall.SIGTERM) {
		t.Fatal("the container's process got no signal")
	}
	if err := sleep.Wait(); sleep.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGTERM {
		t.Errorf("the process exited with %v, want SIGTERM", err)
	}
}
