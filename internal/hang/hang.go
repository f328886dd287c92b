// Package hang tells a process that hangs from one that is only slow, and kills the first kind so that
// its supervisor replaces it.
//
// A process hangs if it leaves a ping unanswered for a minute in which it could have run. That minute is
// counted in short steps instead of being read from a clock, so a suspend or a clock step adds at most
// one step. Time spent waiting for a CPU or for the disk does not count.
package hang

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"time"
)

const (
	// Timeout is the default of [Process.Timeout].
	Timeout = time.Minute

	pingEvery = 15 * time.Second // while a process responds
	step      = 5 * time.Second  // between the samples of a process that does not
)

// Process describes what to check.
type Process struct {
	// Name appears in Events of the Node, so it must not identify a tenant.
	Name string
	// Ping returns nil once the process has responded. It needs no timeout, because a late response
	// counts too. The error of a missing or refusing socket means that no process runs.
	Ping func(context.Context) error
	// PID returns 0 if no process runs. It is called only after a missed ping. It is nil for a process
	// that is not Troupe's own, which is only reported.
	PID func() int
	// Timeout is the silence after which the process hangs; optional.
	Timeout time.Duration
}

// Watch periodically calls [Monitor.Check] for the listed processes, until ctx ends.
func (m *Monitor) Watch(ctx context.Context, list func() []Process) {
	for sleep(ctx, pingEvery) {
		for _, p := range list() {
			m.Check(ctx, p)
		}
	}
}

// Only returns the list for watching a single process.
func Only(p Process) func() []Process {
	return func() []Process { return []Process{p} }
}

// Check pings p, and kills it if it hangs. It returns when p has responded, exited or been killed, or ctx ends.
func (m *Monitor) Check(ctx context.Context, p Process) {
	pid, hangs := m.await(ctx, p)
	if !hangs {
		return
	}
	if err := m.host.kill(pid, p.PID); err != nil {
		m.log.Warn("cannot kill a process that does not respond", "process", p.Name, "pid", pid, "error", err)
		return
	}
	m.log.Warn("killed a process that did not respond", "process", p.Name, "pid", pid)
	m.countKill(p.Name)
	m.Record(ReasonRestarted, fmt.Sprintf("Killed %s (process %d) to replace it, because it did not respond", p.Name, pid))
}

// Hangs is like [Monitor.Check], but leaves the remedy to the caller.
func (m *Monitor) Hangs(ctx context.Context, p Process) bool {
	_, hangs := m.await(ctx, p)
	return hangs
}

// await waits for a response, and reports p as unresponsive from half of its timeout on.
func (m *Monitor) await(ctx context.Context, p Process) (pid int, hangs bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		defer cancel()
		pingUntilResponse(ctx, p)
	}()
	since := time.Now()
	if !sleep(ctx, step) {
		return 0, false
	}
	timeout := cmp.Or(p.Timeout, Timeout)
	s := &silence{cause: NotOwned}
	if p.PID != nil {
		pid = p.PID()
		s.last = m.host.sample(pid)
	}
	defer m.clearReport(s)
	for waited := 2 * step; sleep(ctx, step); waited += step {
		if p.PID != nil {
			now := m.host.sample(pid)
			if !now.exists {
				return 0, false
			}
			now.blocked = now.blocked || !m.host.diskResponds()
			s.add(now)
		}
		if s.counted >= timeout && s.cause != Blocked {
			if m.withinLimit(p.Name) {
				return pid, ctx.Err() == nil
			}
			s.cause = RestartLimit
		}
		if waited >= timeout/2 {
			m.report(s, Unresponsive{Name: p.Name, Since: since, Cause: s.cause})
		}
	}
	return 0, false
}

func pingUntilResponse(ctx context.Context, p Process) {
	for {
		err := p.Ping(ctx)
		notRunning := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED)
		if err == nil || notRunning || !sleep(ctx, step) {
			return
		}
	}
}

// sleep returns false if ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
