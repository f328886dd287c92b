//go:build integration

package keeper_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/keeper"
)

// hangKeeper stops the keeper's process, and returns a function that kills it.
func hangKeeper(t *testing.T, dir string) (kill func()) {
	t.Helper()
	p := keeper.Process(dir)
	must.Succeed(t, p.Ping(t.Context()))
	pid := must.Get(keeperPID(dir))(t)
	process := must.Get(os.FindProcess(pid))(t)
	must.Succeed(t, process.Signal(unix.SIGSTOP))
	t.Cleanup(func() { _ = process.Kill() })
	must.Succeed(t, unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WSTOPPED|unix.WNOWAIT, nil))
	if err := p.Ping(briefly(t)); err == nil || p.PID() != pid {
		t.Fatalf("a stopped keeper has the ping result %v and the PID %d, want an error and %d", err, p.PID(), pid)
	}
	return func() { must.Succeed(t, process.Kill()) }
}

// briefly returns the context for a request that gets no response.
func briefly(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

func TestTheAgentEnforcesTheLeaseWhileTheKeeperHangs(t *testing.T) {
	dir := runDir(t)
	c := startKeeper(t, config(dir, discardLog()))
	group := followWithLease(t, c, dir, "a")
	hangKeeper(t, dir)
	p := startProcess(t, group)
	expiry := clock(t) + time.Second.Nanoseconds()
	_ = c.Extend(briefly(t), time.Now(), time.Second)
	if at := p.waitExit(t); at < expiry-(100*time.Millisecond).Nanoseconds() {
		t.Errorf("the process was killed %v before the lease expired", time.Duration(expiry-at))
	}
}

func TestTheNextKeeperGetsTheRenewalsThatAHungOneMissed(t *testing.T) {
	dir := runDir(t)
	c := startKeeper(t, config(dir, discardLog()))
	group := followWithLease(t, c, dir, "a")
	kill := hangKeeper(t, dir)
	_ = c.Extend(briefly(t), time.Now(), time.Hour)
	p := startProcess(t, group)
	kill()
	if err := c.May(t.Context(), "a"); err != nil || !p.runs() {
		t.Errorf("the next keeper does not honor the lease: %v", err)
	}
}

func TestReplacingAnEarlierAgentsHungKeeperLosesNoOutput(t *testing.T) {
	dir := runDir(t)
	earlier, l := startKeeper(t, config(dir, discardLog())), logOf(dir, "a")
	l.Stderr = ""
	must.Succeed(t, earlier.Follow(t.Context(), l), earlier.Close())
	out := openShim(t, l.Stdout)
	kill := hangKeeper(t, dir)
	fmt.Fprintln(out.w, "last words")
	out.close()

	fifos := keeper.HoldOutput(dir)
	kill()
	next := startKeeper(t, config(dir, discardLog()))
	keeper.CloseAll(fifos)
	must.Succeed(t, next.Forget(t.Context(), "a"))
	if got := string(logged(t, l.Path, "stdout")); got != "last words\n" {
		t.Errorf("the log has %q, want the container's last words", got)
	}
}

func TestTheNextKeeperCollectsTheContainersThatAHungOneMissed(t *testing.T) {
	dir := runDir(t)
	c, l := startKeeper(t, config(dir, discardLog())), logOf(dir, "a")
	l.Stderr = ""
	must.Succeed(t, os.MkdirAll(filepath.Dir(l.Stdout), 0o700), unix.Mkfifo(l.Stdout, 0o600))
	out := must.Get(os.OpenFile(l.Stdout, os.O_RDWR, 0))(t)
	kill := hangKeeper(t, dir)
	if err := c.Follow(briefly(t), l); err == nil {
		t.Error("Follow succeeded while the keeper hung")
	}
	fmt.Fprintln(out, "only words")
	must.Succeed(t, out.Close())
	if err := c.Forget(briefly(t), "a"); err == nil {
		t.Error("Forget succeeded while the keeper hung")
	}

	kill()
	must.Eventually(t, time.Minute, "the next keeper collects the container's output", func() bool {
		return len(must.Get(c.List(t.Context()))(t)) == 1
	})
	must.Succeed(t, c.Forget(t.Context(), "a"))
	if got := string(logged(t, l.Path, "stdout")); got != "only words\n" {
		t.Errorf("the log has %q, want the container's output", got)
	}
}
