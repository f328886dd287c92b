package hang

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

func TestSuspected(t *testing.T) {
	const timeout = 10 * time.Second
	process := exec.Command("sleep", "600") // never reads its input
	input := must.Get(process.StdinPipe())(t).(*os.File)
	must.Succeed(t, process.Start())
	t.Cleanup(func() {
		_ = process.Process.Kill()
		_ = process.Wait() // reports the signal
	})
	pid := process.Process.Pid
	await := func(what string, want bool) {
		t.Helper()
		must.Eventually(t, timeout, what, func() bool { return Suspected(pid) == want })
	}
	await("a sleeping process is not suspected", false)
	must.Succeed(t, process.Process.Signal(syscall.SIGSTOP))
	await("a stopped process is suspected", true)
	must.Succeed(t, process.Process.Signal(syscall.SIGCONT))
	must.Get(input.WriteString("some input"))(t)
	await("a process with some unread input is not suspected", false)
	go func() { _, _ = input.Write(make([]byte, 2<<20)) }() // fails when the process is killed
	await("a process with a full pipe is suspected", true)
}
