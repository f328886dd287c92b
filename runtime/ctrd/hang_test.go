//go:build integration

package ctrd_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

func (m *testNode) status(t *testing.T, id string) container.Container {
	t.Helper()
	c, err := m.Container(t.Context(), id)
	must.Succeed(t, err)
	return c
}

// /etc/passwd is a FIFO, on which runc blocks until it is killed.
func TestAStartThatTimedOutCanBeRepeated(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	passwd := filepath.Join(t.TempDir(), "passwd")
	s := m.spec("p1", "c1", "echo ran")
	s.Mounts = []container.Mount{{HostPath: passwd, ContainerPath: "/etc/passwd"}}
	must.Succeed(t, syscall.Mkfifo(passwd, 0o644), m.Create(t.Context(), s))
	if err := m.Start(t.Context(), "c1"); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("got %v, want DeadlineExceeded", err)
	}
	if left := runcProcesses(m, "c1"); len(left) > 0 {
		t.Errorf("runc still runs: %v", left)
	}
	m.restart(t, func(*ctrd.Config) {})
	if c := m.status(t, "c1"); c.State != container.Created {
		t.Fatalf("got %+v, want the state Created", c)
	}
	must.Succeed(t, os.Remove(passwd), os.WriteFile(passwd, nil, 0o644), m.Start(t.Context(), "c1"))
	if c := m.waitExit(t, "c1"); c.ExitCode != 0 {
		t.Errorf("got %+v, want the exit code 0", c)
	}
	must.Eventually(t, waitTimeout, "the command has run once", func() bool { return m.logs.outputOf("c1") == "ran\n" })
}

// All pods' shims are stopped together, because each kill takes a minute. The agent restarts in between.
func TestAHungShimIsKilledOnlyIfItHoldsUpItsPod(t *testing.T) {
	m := newTestNode(t)
	shims := map[string]int{}
	pids := map[string]int{}
	for _, pod := range []string{"works", "dies", "stops", "dies-under-containerds-shim"} {
		if pod == "dies-under-containerds-shim" {
			m.restart(t, func(c *ctrd.Config) { c.ShimPath = "" })
		}
		m.sandbox(t, sandboxSpec(pod))
		m.start(t, m.spec(pod, pod+".init", "true"))
		m.waitExit(t, pod+".init")
		m.start(t, m.spec(pod, pod+".c", "trap 'exit 3' TERM; echo ready; sleep 1000 & wait"))
		must.Eventually(t, waitTimeout, "the container is ready", func() bool { return m.logs.outputOf(pod+".c") != "" })
		shims[pod], _ = m.shimOf(t, pod+".c")
		pids[pod] = int(m.status(t, pod+".c").PID)
	}
	for _, shim := range shims {
		must.Succeed(t, syscall.Kill(shim, syscall.SIGSTOP))
		defer func() { _ = syscall.Kill(shim, syscall.SIGCONT) }()
	}
	must.Succeed(t, syscall.Kill(pids["dies"], syscall.SIGTERM), syscall.Kill(pids["dies-under-containerds-shim"], syscall.SIGTERM))
	m.restart(t, func(c *ctrd.Config) { c.ShimPath = ourShim(t) })
	_, err := m.Containers(t.Context())
	must.Succeed(t, err)
	_ = m.Signal(t.Context(), "stops.c", syscall.SIGKILL) // fails when the shim is killed

	for pod, want := range map[string]uint32{"dies": 3, "dies-under-containerds-shim": 3, "stops": 137} {
		must.Succeed(t, m.Create(t.Context(), m.spec(pod, pod+".next", "sleep 1000")))
		must.Eventually(t, waitTimeout, "the next container of "+pod+" starts", func() bool {
			err := m.Start(t.Context(), pod+".next")
			if err != nil && !errors.Is(err, container.ErrBusy) {
				t.Fatalf("%s: got %v, want only ErrBusy until the shim is replaced", pod, err)
			}
			return err == nil
		})
		for id, code := range map[string]uint32{pod + ".c": want, pod + ".init": 0} {
			if c := m.status(t, id); !c.ExitKnown || c.ExitCode != code {
				t.Errorf("got %+v, want the exit code %d", c, code)
			}
		}
	}
	if c := m.status(t, "works.c"); c.State != container.Running || !c.ShimUnresponsive {
		t.Errorf("got %+v, want a running container with an unresponsive shim", c)
	}
	must.Succeed(t, syscall.Kill(shims["works"], syscall.SIGCONT))
	must.Eventually(t, waitTimeout, "the shim responds again", func() bool { return !m.status(t, "works.c").ShimUnresponsive })
}

// containerd gives each query two seconds, so querying these shims in turn would exceed each listing's deadline.
func TestHungShimsDoNotDelayEachOthersDetection(t *testing.T) {
	const pods, deadline = 8, 14 * time.Second
	m := newTestNode(t)
	var shims []int
	for i := range pods {
		pod := fmt.Sprint("p", i)
		m.sandbox(t, sandboxSpec(pod))
		m.start(t, m.spec(pod, pod+".c", "sleep 1000"))
		shim, _ := m.shimOf(t, pod+".c")
		shims = append(shims, shim)
	}
	must.Get(m.Containers(t.Context()))(t) // the first listing asks containerd for all tasks
	for _, shim := range shims {
		must.Succeed(t, syscall.Kill(shim, syscall.SIGSTOP))
		defer func() { _ = syscall.Kill(shim, syscall.SIGCONT) }()
	}
	must.Eventually(t, waitTimeout, "listings report every shim", func() bool {
		end := time.Now().Add(deadline)
		ctx, cancel := context.WithDeadline(t.Context(), end)
		defer cancel()
		listed, err := m.Containers(ctx)
		if time.Now().Before(end) { // a busy host can make one listing late
			must.Succeed(t, err)
		}
		reported := 0
		for _, c := range listed {
			if c.State == container.Running && c.ShimUnresponsive {
				reported++
			}
		}
		return reported == pods
	})
}

func TestAShimThatContainerdDroppedIsKilled(t *testing.T) {
	m, d, private := nodeWithOwnContainerd(t, "dropped")
	defer func() {
		m.wipe(t)
		must.Succeed(t, d.Stop(context.Background()))
	}()
	for _, pod := range []string{"restarts", "removed"} {
		m.sandbox(t, sandboxSpec(pod))
		m.start(t, m.spec(pod, pod+".c.0", "sleep 1000"))
		pid, _ := m.shimOf(t, pod+".c.0")
		shim := must.Get(os.FindProcess(pid))(t)
		must.Succeed(t, shim.Signal(syscall.SIGSTOP))
		defer func() { _ = shim.Kill() }()
	}
	next := m.spec("restarts", "restarts.c.1", "sleep 1000")
	next.Attempt = 1
	must.Succeed(t, m.Create(t.Context(), next))
	if err := m.Start(t.Context(), next.ID); !errors.Is(err, container.ErrBusy) {
		t.Fatalf("got %v, want ErrBusy while the hung shim has a task", err)
	}

	must.Succeed(t, syscall.Kill(d.PID, syscall.SIGKILL), d.Wait(t.Context()))
	d = must.Get(ctrd.Private(t.Context(), private))(t)
	m.restart(t, func(*ctrd.Config) {})
	must.Succeed(t, m.Start(t.Context(), next.ID), m.Remove(t.Context(), "removed.c.0"), m.Remove(t.Context(), "restarts.c.0"))
	if shims := m.shims(t); strings.Contains(shims, ".c.0") || !strings.Contains(shims, next.ID) {
		t.Errorf("got these shims, want only that of %s:\n%s", next.ID, shims)
	}
}

func TestAFrozenContainerCanBeKilled(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c1", "sleep 1000"))
	groups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", m.status(t, "c1").PID))
	must.Succeed(t, err)
	_, rest, _ := strings.Cut(string(groups), m.config.CgroupParent)
	group := m.config.CgroupParent + strings.Fields(rest)[0]
	defer func() { must.Succeed(t, cgroup.Thaw(group)) }()
	must.Succeed(t, cgroup.Freeze(t.Context(), group), m.Signal(t.Context(), "c1", syscall.SIGKILL))
	m.waitExit(t, "c1")
}

func TestOnlyAProbeIsKilledWithItsChildren(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c1", "sleep 1000"))
	_, err := m.Exec(t.Context(), "c1", container.ExecSpec{Command: []string{"sh", "-c", "sleep 777 | cat"}, Timeout: time.Second})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("got %v, want DeadlineExceeded", err)
	}
	must.Eventually(t, waitTimeout, "the child has exited", func() bool { return !strings.Contains(m.processes(t, "c1"), "sleep 777") })

	ctx, disconnect := context.WithCancel(t.Context())
	defer disconnect()
	var session sync.WaitGroup
	session.Go(func() {
		_, _ = m.Exec(ctx, "c1", container.ExecSpec{Command: []string{"sh", "-c", "sleep $((887+1)) & wait"}})
	})
	jobRuns := func() bool { return strings.Contains(m.processes(t, "c1"), "sleep 888") }
	must.Eventually(t, waitTimeout, "the background job runs", jobRuns)
	disconnect()
	session.Wait()
	if !jobRuns() {
		t.Error("the end of a session killed its background job")
	}
}
