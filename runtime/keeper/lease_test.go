//go:build integration

package keeper_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/envtest"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/keeper"
)

// group creates a cgroup that is removed after the test.
func group(t *testing.T) string {
	name := "/" + envtest.UniqueName()
	if err := cgroup.Make(name, container.Resources{}); err != nil {
		t.Fatalf("a control group is needed, and root to make it: %v", err)
	}
	t.Cleanup(func() {
		if err := cgroup.Remove(name); err != nil {
			t.Error(err)
		}
	})
	return name
}

// process is a test process in a cgroup.
type process struct {
	cmd  *exec.Cmd
	gone chan struct{}
	at   int64 // when its exit was observed, in keeper.BootClock time
}

func run(t *testing.T, group string) *process {
	t.Helper()
	p := &process{cmd: exec.Command("sleep", "600"), gone: make(chan struct{})}
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	procs := filepath.Join("/sys/fs/cgroup", group, "cgroup.procs")
	if !cgroup.Unified() {
		procs = filepath.Join("/sys/fs/cgroup/memory", group, "cgroup.procs")
	}
	if err := os.WriteFile(procs, []byte(strconv.Itoa(p.cmd.Process.Pid)), 0); err != nil {
		t.Error(err)
	}
	go func() {
		_ = p.cmd.Wait()
		p.at, _ = keeper.BootClock()
		close(p.gone)
	}()
	t.Cleanup(func() { _ = p.cmd.Process.Kill() })
	return p
}

// waitExit waits for the process to exit and returns the time.
func (p *process) waitExit(t *testing.T) int64 {
	t.Helper()
	select {
	case <-p.gone:
	case <-time.After(time.Minute):
		t.Fatal("the process runs on")
	}
	return p.at
}

func (p *process) runs() bool {
	select {
	case <-p.gone:
		return false
	default:
		return true
	}
}

func clock(t *testing.T) int64 {
	t.Helper()
	now, err := keeper.BootClock()
	if err != nil {
		t.Fatal(err)
	}
	return now
}

// leased registers a container that needs the lease, and returns its cgroup.
func leased(t *testing.T, c *keeper.Client, dir, id string) string {
	t.Helper()
	l := logOf(dir, id)
	l.Lease = group(t)
	if err := c.Follow(t.Context(), l); err != nil {
		t.Fatal(err)
	}
	return l.Lease
}

func extend(t *testing.T, c *keeper.Client, d time.Duration) (until int64) {
	t.Helper()
	until = clock(t) + d.Nanoseconds() // the approximate expiry
	if err := c.Extend(t.Context(), time.Now(), d); err != nil {
		t.Fatal(err)
	}
	return until
}

func TestLeaseExpiryKillsContainers(t *testing.T) {
	dir := runDir(t)
	c := start(t, config(dir, quiet()))
	first := extend(t, c, 10*time.Second)
	cg := leased(t, c, dir, "a")
	if err := c.May(t.Context(), "a"); err != nil {
		t.Errorf("with a lease: %v", err)
	}
	free := run(t, group(t)) // not registered with the keeper
	p := run(t, cg)
	last := extend(t, c, 12*time.Second)
	if at := p.waitExit(t); at < last-(100*time.Millisecond).Nanoseconds() {
		t.Errorf("it ended %v before the lease, %v after the one that was extended", time.Duration(last-at), time.Duration(at-first))
	}
	if !free.runs() {
		t.Error("what needs no lease was ended too")
	}
	if err := c.May(t.Context(), "a"); err == nil {
		t.Error("without a lease it may start")
	}
	run(t, cg).waitExit(t) // as if a paused agent had started it late

	extend(t, c, time.Hour)
	if err := c.May(t.Context(), "a"); err != nil {
		t.Errorf("with a lease again: %v", err)
	}
	if err := c.Extend(t.Context(), time.Now().Add(-time.Minute), time.Second); err != nil {
		t.Errorf("one that is over when it comes: %v", err)
	}
	again := run(t, cg)
	if err := c.May(t.Context(), "a"); err != nil || !again.runs() {
		t.Errorf("it was shortened: %v", err)
	}
	if err := c.May(t.Context(), "b"); err == nil {
		t.Error("a container that is not known may start")
	}
}

func TestLeaseExpiryKillsContainersWithoutAnAgent(t *testing.T) {
	dir := runDir(t)
	c, err := keeper.Start(t.Context(), config(dir, quiet()))
	if err != nil {
		t.Fatal(err)
	}
	until := extend(t, c, 2*time.Second)
	p := run(t, leased(t, c, dir, "a"))
	c.Close() // the agent is dead
	if at := p.waitExit(t); at < until-(100*time.Millisecond).Nanoseconds() {
		t.Errorf("it ended %v before the lease", time.Duration(until-at))
	}
	if err := start(t, config(dir, quiet())).May(context.Background(), "a"); err == nil {
		t.Error("the next agent's container may start without a lease")
	}
}

func TestAKeeperThatIsStartedAgainKeepsTheLease(t *testing.T) {
	dir := runDir(t)
	c := start(t, config(dir, quiet()))
	until := extend(t, c, 5*time.Second)
	p := run(t, leased(t, c, dir, "a"))
	pid, err := keeperPID(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.Kill(pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if err := c.May(t.Context(), "a"); err != nil && clock(t) < until {
		t.Errorf("the next keeper does not know the lease: %v", err)
	}
	if at := p.waitExit(t); at < until-(100*time.Millisecond).Nanoseconds() {
		t.Errorf("it ended %v before the lease", time.Duration(until-at))
	}
}

func TestARestartedKeeperEnforcesTheLeaseWithoutTheLog(t *testing.T) {
	for name, damage := range map[string]func(keeper.Log) error{
		"the log cannot be opened": func(l keeper.Log) error { return errors.Join(os.Remove(l.Path), os.Mkdir(l.Path, 0o700)) },
		"the FIFO is missing":      func(l keeper.Log) error { return os.Remove(l.Stdout) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := runDir(t)
			c := start(t, config(dir, quiet()))
			group := leased(t, c, dir, "a")
			if err := damage(logOf(dir, "a")); err != nil {
				t.Fatal(err)
			}
			for range 2 { // the first successor must keep the container's record
				pid, err := keeperPID(dir)
				if err != nil {
					t.Fatal(err)
				}
				guarded{t, dir}.kill(pid)
				until(t, func() bool { next, err := keeperPID(dir); return err == nil && next != pid }, func() string { return "no other keeper starts" })
				run(t, group).waitExit(t)
			}
			if keeper.HoldsLease(dir) {
				t.Error("HoldsLease is true before the first lease")
			}

			c.Close()
			next := start(t, config(dir, quiet()))
			adopted := logOf(dir, "a")
			adopted.Lease = group
			_ = next.Follow(t.Context(), adopted) // fails unless it repairs the damage
			extend(t, next, time.Hour)
			if !keeper.HoldsLease(dir) {
				t.Error("the next agent does not renew the container's lease")
			}
			if err := next.Forget(t.Context(), "a"); err != nil {
				t.Fatal(err)
			}
			if next.May(t.Context(), "a") == nil {
				t.Error("the container is still registered after Forget")
			}
		})
	}
}
