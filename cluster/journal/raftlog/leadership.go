package raftlog

import (
	"context"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
)

type leaderInfo struct{ id, address string }

// Leadership implements [journal.Journal]. A new leader is announced only once it has applied all
// previously committed entries. f must not call Leadership.
func (j *Journal) Leadership(f func(journal.Leadership)) {
	j.notifier.mu.Lock()
	defer j.notifier.mu.Unlock()
	j.notifier.leadership.listen(f)
}

// Leader returns the leader known to this server, or empty strings if there is none.
func (j *Journal) Leader() (id, address string) {
	l := j.currentLeader()
	return l.id, l.address
}

// currentLeader returns Raft's leader, or none if that is this server and it has resigned because its disk
// has stalled (stall.go).
func (j *Journal) currentLeader() leaderInfo {
	address, id := j.raft.LeaderWithID()
	if id == j.id && j.resigned() {
		return leaderInfo{}
	}
	return leaderInfo{id: string(id), address: string(address)}
}

// WatchLeader calls f with the current leader and then with each change, in order, until Close. f must
// not call WatchLeader.
func (j *Journal) WatchLeader(f func(id, address string)) {
	j.notifier.mu.Lock()
	defer j.notifier.mu.Unlock()
	j.notifier.leader.listen(func(l leaderInfo) { f(l.id, l.address) })
}

// leadershipWatcher turns Raft's notifications into calls of listeners. The server is a follower, or
// elected and waiting for its barrier, or an announced leader with an epoch.
type leadershipWatcher struct {
	*Journal
	transitions int // counts leadership changes, to detect stale barriers
	barriers    chan barrierResult
	epoch       journal.Epoch // the leader's fencing token; zero unless announced as leader
}

// barrierResult is the outcome of the barrier issued after an election.
type barrierResult struct {
	transition int
	err        error
}

func (j *Journal) watchLeadership(observations <-chan raft.Observation) {
	w := leadershipWatcher{Journal: j, barriers: make(chan barrierResult, 1)}
	j.notifier.setLeader(j.currentLeader())
	for {
		select {
		case leader := <-j.leaderNotify:
			w.transitions++
			if leader {
				w.onElected()
			} else {
				w.onSteppedDown()
			}
		case <-j.resigning:
			// The disk has stalled. A resignation holds for one term, so it is ignored if this server has
			// meanwhile been elected in a later one.
			if j.resigned() || j.raft.State() != raft.Leader {
				w.transitions++
				w.onSteppedDown()
			}
		case b := <-w.barriers:
			if b.err == nil && b.transition == w.transitions {
				w.onBarrierApplied()
			}
		case <-j.newIncarnation:
			w.onNewIncarnation()
		case <-observations:
			j.notifier.setLeader(j.currentLeader())
		case <-j.closed:
			return
		}
	}
}

// onElected issues a barrier, which completes when earlier leaders' entries are applied.
func (w *leadershipWatcher) onElected() {
	transition := w.transitions
	w.spawn(func() { // asynchronous: Raft may be blocked sending its next notification
		// Barrier(0) has no timeout.
		err := w.awaitFuture(context.Background(), w.raft.Barrier(0)) // Raft may abandon the future at shutdown
		select {
		case w.barriers <- barrierResult{transition, err}:
		case <-w.closed:
		}
	})
}

func (w *leadershipWatcher) onBarrierApplied() {
	w.epoch = journal.Epoch{Incarnation: w.Hub().Snapshot().Incarnation(), Term: w.raft.CurrentTerm()}
	w.leaderTerm.Store(w.epoch.Term)
	w.notifier.setLeadership(journal.Leadership{Leader: true, Epoch: w.epoch})
	w.autopilot.start()
}

// onSteppedDown announces the loss of leadership.
// It must run synchronously: Raft continues once its notification is received, and may be
// elected again.
func (w *leadershipWatcher) onSteppedDown() {
	w.leaderTerm.Store(0)
	w.followers.wakeWaiters()
	w.epoch = journal.Epoch{}
	w.notifier.setLeadership(journal.Leadership{})
	w.autopilot.stop()
	w.notifier.setLeader(w.currentLeader())
}

// onNewIncarnation announces a loss of leadership and then a new epoch, because a restore invalidates
// everything that the leader derived from the old state.
func (w *leadershipWatcher) onNewIncarnation() {
	current := journal.Epoch{Incarnation: w.Hub().Snapshot().Incarnation(), Term: w.epoch.Term}
	if w.epoch.Term == 0 || w.epoch == current {
		return
	}
	w.epoch = current
	w.notifier.setLeadership(journal.Leadership{})
	w.notifier.setLeadership(journal.Leadership{Leader: true, Epoch: w.epoch})
}
