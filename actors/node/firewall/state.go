package firewall

import (
	"slices"
	"time"

	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/netproxy"
)

// The delays of the state machine.
const (
	settleFor    = 500 * time.Millisecond // between a change and the sync, because more changes may follow
	retryMin     = time.Second
	retryMax     = time.Minute
	pollInterval = 15 * time.Second // for a firewall without change notifications

	quietFailures = 2 // consecutive failures that are not reported, because a firewall may be starting or reloading
)

// state is the actor's state machine. Its methods read no clock and do no I/O; they return effects to execute.
type state struct {
	busy    bool // a sync is running
	stale   bool // a firewall has changed since the last sync began
	waiting int  // the number of the scheduled sync; 0: none
	number  int
	fails   int // consecutive
	barred  []netproxy.Barrier
}

// effect is an action that the state machine returns for the actor to execute.
type effect interface{ effect() }

type (
	admit struct{}
	wait  struct {
		delay time.Duration
		look  look
	}
	logAdded      struct{ firewalls []string }
	reportBlocked struct{ barred []netproxy.Barrier }
)

func (admit) effect()         {}
func (wait) effect()          {}
func (logAdded) effect()      {}
func (reportBlocked) effect() {}

func (s *state) begin() []effect {
	s.busy = true
	return []effect{admit{}}
}

// touched schedules a sync after a firewall may have changed.
func (s *state) touched() []effect {
	if s.busy || s.stale {
		s.stale = true
		return nil
	}
	s.stale = true
	return s.schedule(settleFor)
}

// portsChanged updates the rules without delay, because clients may be waiting.
func (s *state) portsChanged() []effect {
	if s.busy {
		return s.touched()
	}
	return s.schedule(0)
}

func (s *state) schedule(d time.Duration) []effect {
	s.number++
	s.waiting = s.number
	return []effect{wait{d, look{s.number}}}
}

// syncDue starts a sync, unless a later timer has replaced m.
func (s *state) syncDue(m look) []effect {
	if m.number != s.waiting {
		return nil
	}
	s.waiting, s.busy, s.stale = 0, true, false
	return []effect{admit{}}
}

// admitted handles the result of a sync.
func (s *state) admitted(m admitted) (todo []effect) {
	s.busy = false
	if len(m.done.Made) > 0 {
		todo = append(todo, logAdded{m.done.Made})
	}
	reportable := len(m.done.Left) == 0 || s.fails >= quietFailures
	if m.err == nil && !slices.Equal(m.done.Left, s.barred) && reportable {
		s.barred = m.done.Left
		todo = append(todo, reportBlocked{s.barred})
	}
	if m.err != nil || len(m.done.Left) > 0 {
		s.fails++
		s.stale = false // changes so far do not shorten the backoff
		return append(todo, s.schedule(backoff.Delay(s.fails, retryMin, retryMax))...)
	}
	s.fails = 0
	switch {
	case s.stale:
		return append(todo, s.schedule(settleFor)...)
	case m.done.Mute:
		return append(todo, s.schedule(pollInterval)...)
	}
	return todo
}
