package raftlog

import (
	"context"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// leader is where the leader is.
type leader struct{ id, address string }

// Leadership implements [journal.Journal]. A leader is announced once its
// replica shows all that was committed before. f must not call Leadership.
func (j *Journal) Leadership(f func(journal.Leadership)) {
	j.announcer.mu.Lock()
	defer j.announcer.mu.Unlock()
	j.announcer.leadership.listen(f)
}

// Leader is the server that leads as far as this one knows; empty: nobody does.
func (j *Journal) Leader() (id, address string) {
	l := j.leads()
	return l.id, l.address
}

func (j *Journal) leads() leader {
	address, id := j.raft.LeaderWithID()
	if id == j.id && j.resigned() {
		return leader{}
	}
	return leader{id: string(id), address: string(address)}
}

// WatchLeader calls f with the present leader and at every change of it, in
// order, until the journal is closed. f must not call WatchLeader.
func (j *Journal) WatchLeader(f func(id, address string)) {
	j.announcer.mu.Lock()
	defer j.announcer.mu.Unlock()
	j.announcer.leader.listen(func(l leader) { f(l.id, l.address) })
}

// watch turns raft's notices into announcements. This server follows, or it was
// elected and waits for a barrier, or it leads: then there is an epoch.
type watch struct {
	*Journal
	notices  int // so that a late barrier is known as such
	barriers chan barrier
	epoch    journal.Epoch // announced; zero: does not lead
}

// barrier is what became of the one that was set after a notice.
type barrier struct {
	notice int
	err    error
}

func (j *Journal) watch(observations <-chan raft.Observation) {
	w := watch{Journal: j, barriers: make(chan barrier, 1)}
	j.announcer.tellLeader(j.leads())
	for {
		select {
		case leader := <-j.notify:
			w.notices++
			if leader {
				w.elected()
			} else {
				w.deposed()
			}
		case <-j.resigning:
			if j.resigned() || j.raft.State() != raft.Leader {
				w.notices++
				w.deposed()
			}
		case b := <-w.barriers:
			if b.err == nil && b.notice == w.notices {
				w.caughtUp()
			}
		case <-j.raised:
			w.raise()
		case <-observations:
			j.announcer.tellLeader(j.leads())
		case <-j.closed:
			return
		}
	}
}

// elected finds out when this server shows what earlier leaders committed.
func (w *watch) elected() {
	of := w.notices
	w.spawn(func() { // not here: raft may wait for the next notice to be taken
		err := w.wait(context.Background(), w.raft.Barrier(0)) // which raft forgets when it shuts down
		select {
		case w.barriers <- barrier{of, err}:
		case <-w.closed:
		}
	})
}

func (w *watch) caughtUp() {
	w.epoch = journal.Epoch{Incarnation: w.Hub().Snapshot().Incarnation(), Term: w.raft.CurrentTerm()}
	w.term.Store(w.epoch.Term)
	w.announcer.tellLeadership(journal.Leadership{Leader: true, Epoch: w.epoch})
	w.autopilot.start()
}

// deposed is done at once: raft goes on when its notice was taken, and may lead
// again.
func (w *watch) deposed() {
	w.term.Store(0)
	w.peers.poke()
	w.epoch = journal.Epoch{}
	w.announcer.tellLeadership(journal.Leadership{})
	w.autopilot.stop()
	w.announcer.tellLeader(w.leads())
}

// raise begins a new epoch with a new incarnation: what the leader has built on
// the state before is worth nothing.
func (w *watch) raise() {
	now := journal.Epoch{Incarnation: w.Hub().Snapshot().Incarnation(), Term: w.epoch.Term}
	if w.epoch.Term == 0 || w.epoch == now {
		return
	}
	w.epoch = now
	w.announcer.tellLeadership(journal.Leadership{})
	w.announcer.tellLeadership(journal.Leadership{Leader: true, Epoch: w.epoch})
}
