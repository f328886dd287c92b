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

// An at-most-once pod runs only while its node holds a lease, which the agent extends. When the lease expires, the
// keeper, a separate process, kills everything in the containers' cgroups. May returns nil if a container can start.
// startKeeper (keeper_test.go) starts or adopts a real keeper, and returns a client that restarts it if it dies. A new
// run directory has no lease.

// newCgroup creates a cgroup that is removed after the test.
func newCgroup(t *testing.T) string {
	name := "/" + envtest.UniqueName()
	if err := cgroup.Make(name, container.Resources{}); err != nil {
		t.Fatalf("create a cgroup, which needs root: %v", err)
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

func startProcess(t *testing.T, group string) *process {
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
		t.Fatal("the process is still running")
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

// followWithLease registers a container that needs the lease, and returns its cgroup.
func followWithLease(t *testing.T, c *keeper.Client, dir, id string) string {
	t.Helper()
	l := logOf(dir, id)
	l.Lease = newCgroup(t)
	if err := c.Follow(t.Context(), l); err != nil {
		t.Fatal(err)
	}
	return l.Lease
}

// extendLease makes the lease last for d from now, and returns its approximate expiry. The tests allow 100 ms of error.
func extendLease(t *testing.T, c *keeper.Client, d time.Duration) (until int64) {
	t.Helper()
	until = clock(t) + d.Nanoseconds() // the approximate expiry
	if err := c.Extend(t.Context(), time.Now(), d); err != nil {
		t.Fatal(err)
	}
	return until
}

func TestLeaseExpiryKillsContainers(t *testing.T) {
	dir := runDir(t)
	c := startKeeper(t, config(dir, discardLog()))
	first := extendLease(t, c, 10*time.Second)
	cg := followWithLease(t, c, dir, "a")
	if err := c.May(t.Context(), "a"); err != nil {
		t.Errorf("with a lease: %v", err)
	}
	free := startProcess(t, newCgroup(t)) // not registered with the keeper
	p := startProcess(t, cg)
	last := extendLease(t, c, 12*time.Second)
	if at := p.waitExit(t); at < last-(100*time.Millisecond).Nanoseconds() {
		t.Errorf("the process was killed %v before the lease expired, and %v after the original expiry", time.Duration(last-at), time.Duration(at-first))
	}
	if !free.runs() {
		t.Error("a process that needs no lease was killed too")
	}
	if err := c.May(t.Context(), "a"); err == nil {
		t.Error("May allows a start without a lease")
	}
	startProcess(t, cg).waitExit(t) // as if a paused agent had started it late

	extendLease(t, c, time.Hour)
	if err := c.May(t.Context(), "a"); err != nil {
		t.Errorf("with a lease again: %v", err)
	}
	if err := c.Extend(t.Context(), time.Now().Add(-time.Minute), time.Second); err != nil {
		t.Errorf("an extension that has already expired: %v", err)
	}
	again := startProcess(t, cg)
	if err := c.May(t.Context(), "a"); err != nil || !again.runs() {
		t.Errorf("an expired extension shortened the lease: %v", err)
	}
	if err := c.May(t.Context(), "b"); err == nil {
		t.Error("a container that is not known may start")
	}
}

func TestLeaseExpiryKillsContainersWithoutAnAgent(t *testing.T) {
	dir := runDir(t)
	c, err := keeper.Start(t.Context(), config(dir, discardLog()))
	if err != nil {
		t.Fatal(err)
	}
	until := extendLease(t, c, 2*time.Second)
	p := startProcess(t, followWithLease(t, c, dir, "a"))
	c.Close() // the agent is dead
	if at := p.waitExit(t); at < until-(100*time.Millisecond).Nanoseconds() {
		t.Errorf("the process was killed %v before the lease expired", time.Duration(until-at))
	}
	if err := startKeeper(t, config(dir, discardLog())).May(context.Background(), "a"); err == nil {
		t.Error("the next agent's container may start without a lease")
	}
}

func TestAKeeperThatIsStartedAgainKeepsTheLease(t *testing.T) {
	dir := runDir(t)
	c := startKeeper(t, config(dir, discardLog()))
	until := extendLease(t, c, 5*time.Second)
	p := startProcess(t, followWithLease(t, c, dir, "a"))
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
		t.Errorf("the process was killed %v before the lease expired", time.Duration(until-at))
	}
}

// There is no lease at first, so each new keeper must kill the process, although it cannot resume the container's log.
func TestARestartedKeeperEnforcesTheLeaseWithoutTheLog(t *testing.T) {
	for name, damage := range map[string]func(keeper.Log) error{
		"the log cannot be opened": func(l keeper.Log) error { return errors.Join(os.Remove(l.Path), os.Mkdir(l.Path, 0o700)) },
		"the FIFO is missing":      func(l keeper.Log) error { return os.Remove(l.Stdout) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := runDir(t)
			c := startKeeper(t, config(dir, discardLog()))
			group := followWithLease(t, c, dir, "a")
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
				startProcess(t, group).waitExit(t)
			}
			if keeper.HoldsLease(dir) {
				t.Error("HoldsLease is true before the first lease")
			}

			c.Close()
			next := startKeeper(t, config(dir, discardLog()))
			adopted := logOf(dir, "a")
			adopted.Lease = group
			_ = next.Follow(t.Context(), adopted) // fails unless it repairs the damage
			extendLease(t, next, time.Hour)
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
