package raftlog

import (
	"sync"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// notifier calls the listeners for leader changes on its own goroutine. They cannot run in
// watchLeadership, because Raft's main loop blocks on that.
type notifier struct {
	mu         sync.Mutex                     // held while listeners run
	leadership observable[journal.Leadership] // of this server
	leader     observable[leaderInfo]         // of the cluster

	queueMu sync.Mutex
	queue   []func() // to be run in order, under mu
	wake    chan struct{}
}

// observable is a value whose listeners are called when it changes.
type observable[T comparable] struct {
	value     T
	listeners []func(T)
}

func (a *observable[T]) listen(f func(T)) {
	a.listeners = append(a.listeners, f)
	f(a.value)
}

func (a *observable[T]) set(value T) {
	if a.value == value {
		return
	}
	a.value = value
	for _, f := range a.listeners {
		f(value)
	}
}

// enqueue schedules f after all pending notifications, without blocking.
func (a *notifier) enqueue(f func()) {
	a.queueMu.Lock()
	a.queue = append(a.queue, f)
	a.queueMu.Unlock()
	select {
	case a.wake <- struct{}{}:
	default:
	}
}

func (a *notifier) setLeadership(l journal.Leadership) { a.enqueue(func() { a.leadership.set(l) }) }

func (a *notifier) setLeader(l leaderInfo) { a.enqueue(func() { a.leader.set(l) }) }

// run delivers notifications until the journal is closed.
func (a *notifier) run(l *lifecycle) {
	for {
		select {
		case <-a.wake:
		case <-l.closed:
			return
		}
		a.queueMu.Lock()
		pending := a.queue
		a.queue = nil
		a.queueMu.Unlock()
		for _, f := range pending {
			a.mu.Lock()
			if !l.isClosed() {
				f()
			}
			a.mu.Unlock()
		}
	}
}
