//go:build integration && long

package hang

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

func TestAProcessInAFrozenCgroupIsSuspected(t *testing.T) {
	mounted := slices.IndexFunc(unifiedMounts, func(mount string) bool {
		_, err := os.Stat(filepath.Join(mount, "cgroup.controllers"))
		return err == nil
	})
	if mounted < 0 {
		t.Fatalf("the test needs cgroup v2 at one of %q", unifiedMounts)
	}
	group := must.Get(os.MkdirTemp(unifiedMounts[mounted], "frozen"))(t)
	t.Cleanup(func() { must.Succeed(t, os.Remove(group)) })
	process := exec.Command("sleep", "600")
	must.Succeed(t, process.Start())
	t.Cleanup(func() {
		_ = process.Process.Kill()
		_ = process.Wait() // reports the signal
	})
	pid := process.Process.Pid
	write := func(file, text string) { must.Succeed(t, os.WriteFile(filepath.Join(group, file), []byte(text), 0)) }
	write("cgroup.procs", strconv.Itoa(pid))

	write("cgroup.freeze", "1")
	must.Eventually(t, 10*time.Second, "the process is frozen", func() bool { return isFrozen(pid) })
	if !Suspected(pid) {
		t.Error("a frozen process is not suspected")
	}
	write("cgroup.freeze", "0")
	must.Eventually(t, 10*time.Second, "a thawed process is not suspected", func() bool { return !Suspected(pid) })
}
