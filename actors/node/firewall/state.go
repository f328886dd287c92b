package firewall

import (
	"slices"
	"time"

	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/netproxy"
)

// The delays of the state machine.
const (
	debounceDelay = 500 * time.Millisecond // between a change and the sync, because more changes may follow
	retryMin      = time.Second
	retryMax      = time.Minute
	pollInterval  = 15 * time.Second // for a firewall without change notifications

	quietFailures = 2 // consecutive failures that are not reported, because a firewall may be starting or reloading
)

// state is the actor's state machine. Its methods read no clock and do no I/O; they return effects to execute.
type state struct {
	syncing      bool               // a sync is running
	stale        bool               // a firewall has changed since the last sync began
	pendingTimer int                // the ID of the timer for the next sync; 0: none
	lastTimer    int                // the last ID that was assigned
	failures     int                // consecutive
	blocking     []netproxy.Barrier // the blocking firewalls, as last reported
}

// effect is an action that the state machine returns for the actor to execute.
type effect interface{ effect() }

type (
	startSync  struct{}
	startTimer struct {
		delay   time.Duration
		message look
	}
	logAdded      struct{ firewalls []string }
	reportBlocked struct{ blocking []netproxy.Barrier }
)

func (startSync) effect()     {}
func (startTimer) effect()    {}
func (logAdded) effect()      {}
func (reportBlocked) effect() {}

func (s *state) begin() []effect {
	s.syncing = true
	return []effect{startSync{}}
}

// firewallChanged schedules a sync after a firewall may have changed.
func (s *state) firewallChanged() []effect {
	if s.syncing || s.stale {
		s.stale = true
		return nil // a sync is already scheduled, or syncFinished schedules one
	}
	s.stale = true
	return s.schedule(debounceDelay)
}

// portsChanged updates the rules without delay, because clients may be waiting.
func (s *state) portsChanged() []effect {
	if s.syncing {
		return s.firewallChanged()
	}
	return s.schedule(0)
}

// schedule starts the timer for the next sync, which supersedes any earlier timer.
func (s *state) schedule(d time.Duration) []effect {
	s.lastTimer++
	s.pendingTimer = s.lastTimer
	return []effect{startTimer{d, look{s.lastTimer}}}
}

// syncDue starts a sync, unless a later timer has replaced m.
func (s *state) syncDue(m look) []effect {
	if m.timer != s.pendingTimer {
		return nil
	}
	s.pendingTimer = 0
	s.syncing = true
	s.stale = false
	return []effect{startSync{}}
}

// syncFinished handles the result of a sync.
func (s *state) syncFinished(m admitted) (todo []effect) {
	s.syncing = false
	updated := m.result.Made  // the firewalls that got new rules
	blocking := m.result.Left // the firewalls that could not be changed
	if len(updated) > 0 {
		todo = append(todo, logAdded{updated})
	}
	reportable := len(blocking) == 0 || s.failures >= quietFailures
	if m.err == nil && !slices.Equal(blocking, s.blocking) && reportable {
		s.blocking = blocking
		todo = append(todo, reportBlocked{s.blocking})
	}
	if m.err != nil || len(blocking) > 0 {
		s.failures++
		s.stale = false // changes so far do not shorten the backoff
		return append(todo, s.schedule(backoff.Delay(s.failures, retryMin, retryMax))...)
	}
	s.failures = 0
	switch {
	case s.stale:
		return append(todo, s.schedule(debounceDelay)...)
	case m.result.Mute: // a firewall sends no change notifications
		return append(todo, s.schedule(pollInterval)...)
	}
	return todo
}
