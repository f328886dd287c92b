package podworker

import (
	"slices"
	"time"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// letIn lets begin whose turn it is: init containers one after another in the
// pod's order, then all others. Ephemeral ones have theirs at once: they may be
// there to see what holds the others up.
func (s *state) letIn() []effect {
	if s.phase != preparing && s.phase != active || s.resize.busy {
		return nil
	}
	var todo []effect
	blocked := false
	for _, name := range s.names {
		switch c := s.children[name]; {
		case blocked && c.role != pod.Ephemeral:
		case c.phase == awaited:
			todo = append(todo, s.spawn(name))
		case c.deferred:
			c.deferred = false
			todo = append(todo, s.remount()...)
		case c.phase == working && s.phase == active && c.entered != s.sandbox.number && !(c.role == pod.Init && c.passed) && s.hasMounts(name):
			wrong := s.volumes.wrong[name]
			c.entered, c.barred = s.sandbox.number, wrong != nil
			todo = append(todo, tell{name, pod.Enter{Number: c.entered, Addr: s.sandbox.last.Addr, Mounts: s.volumes.mounts[name], Err: wrong}})
		}
		blocked = blocked || s.children[name].blocks()
	}
	return todo
}

// blocks tells whether nothing after it may begin yet.
func (c *child) blocks() bool { return (c.role == pod.Init || c.role == pod.Sidecar) && !c.passed }

// pass notes that what comes after an init container may begin. That stays so
// in this sandbox, whatever becomes of a sidecar.
func (s *state) pass(c *child) {
	if s.phase != preparing && s.phase != active {
		return
	}
	switch c.role {
	case pod.Init:
		c.passed = c.passed || c.report.Over && !failed(c.report)
	case pod.Sidecar:
		c.passed = c.passed || c.report.Status.Started != nil && *c.report.Status.Started
	}
}

func failed(r *pod.ContainerReport) bool {
	t := r.Status.State.Terminated
	return t == nil || t.ExitCode != 0
}

// begun tells whether the main containers have had their turn in this sandbox.
func (s *state) begun() bool {
	return !slices.ContainsFunc(s.names, func(name string) bool { return s.children[name].blocks() })
}

// spent tells whether the pod has come to its end by itself: an init container
// has failed for good, or all main containers have ended.
func (s *state) spent() bool {
	mains := true
	for _, name := range s.names {
		c := s.children[name]
		over := c.phase == working && c.report != nil && c.report.Over
		switch {
		case c.role == pod.Init && over && failed(c.report):
			return true
		case c.role == pod.Main && !over:
			mains = false
		}
	}
	return mains
}

// held tells whether something of the pod may run still.
func (s *state) held() bool {
	return s.phase != finishing && s.phase < removing && !s.all(func(r *pod.ContainerReport) bool { return r.Over || r.Stopped })
}

// bid tells those to stop whose turn it is: sidecars once all main containers
// and the sidecars after them have stopped, or when the grace period is over.
func (s *state) bid(now time.Time) []effect {
	var todo []effect
	killAt := s.ending.killAt
	busy, late := false, !now.Before(killAt)
	for _, name := range slices.Backward(s.names) {
		c := s.children[name]
		if c.phase == working && c.killAt != killAt && (c.role != pod.Sidecar || !busy || late) {
			c.killAt = killAt
			m := pod.Stop{Grace: max(killAt.Sub(now), 0), Hooked: c.hooked, Signaled: c.signaled, SkipHook: s.requestedGrace() == 0}
			if c.role == pod.Sidecar && late && busy && s.grace() > 0 {
				m.Grace = pod.MinGrace
			}
			todo = append(todo, tell{name, m})
		}
		busy = busy || (c.role == pod.Main || c.role == pod.Sidecar) && c.phase != awaited && (c.report == nil || !c.report.Stopped)
	}
	return todo
}
