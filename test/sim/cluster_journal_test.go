package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// raftGroup models a journal that Raft replicates: an entry commits once a majority has it, terms increase, and a
// partitioned leader takes a while to step down. Elections and replication are modelled, but every state comes from the
// journal's real state machine. The journal is the cluster's datastore, and a hub publishes its states to readers. An
// entry's epoch names the term of the leader that proposed it. The methods for disk faults (writers, writersHaveQuorum
// and resigns) are in cluster_partial_test.go.
type raftGroup struct {
	w         *World
	servers   []*server
	log       []*journal.State // the state after each committed entry; the first is empty
	committed *journal.Hub     // publishes the latest committed state
	term      uint64
	leader    *server   // nil if the current term has no leader
	begun     int       // the length of the log when term began
	pending   []pending // proposed in the current term, but not replicated to a majority
	full      bool
	stable    bool // no proposal causes an election
}

// pending is an uncommitted entry. It commits in the next term if the new leader has it.
type pending struct {
	term  uint64
	entry journal.Entry
}

// server is one node's view of the raftGroup.
type server struct {
	group       *raftGroup
	host        *Host
	stored      int // the last log index on its disk
	applied     int // the last log index in its hub
	hub         *journal.Hub
	open        bool
	leads       bool // also true for a stale leader
	term        uint64
	contact     time.Duration // the last contact with a leader or, for a leader, with a quorum
	follows     *server       // the leader that contacted it last
	jitter      time.Duration // added to the election and lease timeouts
	subscribers []func(journal.Leadership)

	diskFault *diskFault
}

var _ journal.Journal = (*server)(nil)

const (
	raftEvery    = 150 * time.Millisecond
	raftLease    = 500 * time.Millisecond
	raftElection = time.Second
	loseShare    = 0.01 // the fraction of proposals during which the leader loses leadership
	regainShare  = 0.01 // the fraction before which it loses and regains leadership
)

func newRaftGroup(w *World, hosts ...*Host) *raftGroup {
	first := journal.NewState(api.Decode)
	g := &raftGroup{w: w, log: []*journal.State{first}, committed: journal.NewHub(first)}
	for _, h := range hosts {
		g.servers = append(g.servers, &server{group: g, host: h, hub: journal.NewHub(first)})
	}
	g.tick()
	return g
}

// tick sends the leader's heartbeats, and runs each server's election and lease timers.
func (g *raftGroup) tick() {
	g.w.AfterFunc(raftEvery, g.tick)
	if l := g.leader; l != nil && l.open && !l.host.frozen() {
		if l.hasQuorum() {
			l.contact = g.w.now
		}
		for _, s := range g.servers {
			if s != l && s.open && !s.host.frozen() && l.host.reaches(s.host) {
				s.receiveHeartbeat(l)
			}
		}
	}
	for _, s := range g.servers {
		sinceContact := g.w.now - s.contact
		switch {
		case !s.open || s.host.frozen():
		case s.resigns(), s.leads && (s != g.leader && g.leader != nil && g.leader.host.reaches(s.host) || sinceContact > raftLease+s.jitter):
			s.stepDown()
		case !s.leads && sinceContact > raftElection+s.jitter:
			s.campaign()
		}
	}
}

// receiveHeartbeat records contact with the leader l and replicates the committed log.
func (s *server) receiveHeartbeat(l *server) {
	g := s.group
	s.contact, s.follows = g.w.now, l
	if s.leads && s != l {
		s.stepDown()
	}
	s.store(len(g.log) - 1)
}

// store persists the log up to index upTo, and applies it after a delay.
func (s *server) store(upTo int) {
	if s.diskFault != nil {
		return
	}
	s.stored = max(s.stored, upTo)
	if s.applied >= s.stored {
		return
	}
	g := s.group
	g.w.after(g.w.delay(2*time.Millisecond, 50*time.Millisecond, 2*time.Second), s.host.life, func() { s.apply(upTo) })
}

func (s *server) apply(upTo int) {
	if upTo > s.applied {
		s.applied = upTo
		s.hub.Publish(s.group.log[upTo])
	}
}

// hasQuorum reports whether s is connected to a majority of the servers.
func (s *server) hasQuorum() bool { return len(s.connected())*2 > len(s.group.servers) }

// connected returns s and the running servers that it has two-way connectivity with.
func (s *server) connected() (all []*server) {
	for _, o := range s.group.servers {
		if o == s || o.open && !o.host.frozen() && s.host.reaches(o.host) && o.host.reaches(s.host) {
			all = append(all, o)
		}
	}
	return all
}

// campaign starts an election. A server with recent leader contact usually denies its vote; the exception models a
// leadership transfer.
func (s *server) campaign() {
	g := s.group
	s.jitter = g.w.between(0, raftElection)
	s.contact, s.follows = g.w.now, nil
	votes := 0
	for _, o := range s.writers() {
		if o.stored <= s.stored && (o == s || g.w.now-o.contact >= raftElection || g.w.Rand().IntN(8) == 0) {
			votes++
		}
	}
	if s.diskFault == nil && votes*2 > len(g.servers) {
		g.elect(s)
	}
}

func (g *raftGroup) elect(s *server) {
	g.resolvePending()
	g.term++
	g.leader, g.begun = s, len(g.log)
	s.leads, s.term, s.contact, s.follows = true, g.term, g.w.now, s
	s.stored = len(g.log) - 1
	s.apply(s.stored)
	g.w.Note("%s leads in term %d", s.host.Name, s.term)
	s.announce()
}

// resolvePending commits a random prefix of the previous term's pending entries, and drops the rest.
func (g *raftGroup) resolvePending() {
	for _, p := range g.pending {
		if g.w.Rand().IntN(2) == 0 {
			g.w.Note("an entry of term %d is lost", p.term)
			break // all later entries are lost too
		}
		if err := g.commit(p.term, p.entry); err != nil {
			g.w.Note("an entry of term %d is refused: %v", p.term, err)
		}
	}
	g.pending = nil
}

// commit applies an entry and publishes the new state.
func (g *raftGroup) commit(term uint64, e journal.Entry) error {
	head := g.log[len(g.log)-1]
	next, err := head.Apply(term, e)
	if err != nil {
		return err
	}
	if own := (journal.Epoch{Incarnation: head.Incarnation(), Term: term}); e.Epoch != own || term < head.Epoch().Term {
		g.w.Failf("an entry of epoch %v was committed in term %d, after one of epoch %v", e.Epoch, term, head.Epoch())
	}
	g.log = append(g.log, next)
	g.committed.Publish(next)
	return nil
}

// stepDown ends the leadership of s, even if it is stale.
func (s *server) stepDown() {
	if !s.leads {
		return
	}
	g := s.group
	g.w.Note("%s leads no more in term %d", s.host.Name, s.term)
	s.leads, s.jitter = false, g.w.between(0, raftElection)
	if g.leader == s {
		g.leader = nil
	}
	s.announce()
}

func (s *server) announce() {
	now := s.leadership()
	for _, f := range slices.Clone(s.subscribers) {
		f(now)
	}
}

func (s *server) leadership() journal.Leadership {
	if !s.leads {
		return journal.Leadership{}
	}
	return journal.Leadership{Leader: true, Epoch: journal.Epoch{Incarnation: s.hub.Snapshot().Incarnation(), Term: s.term}}
}

// start opens the server at its last applied state.
func (s *server) start() {
	s.open, s.contact, s.follows, s.jitter = true, s.group.w.now, nil, s.group.w.between(0, raftElection)
	s.hub = journal.NewHub(s.group.log[s.applied])
}

// crash stops the server without notifying its subscribers.
func (s *server) crash() {
	s.open, s.leads, s.subscribers = false, false, nil
	if s.group.leader == s {
		s.group.leader = nil
	}
}

// knownLeader returns the server that s considers the leader, or nil.
func (s *server) knownLeader() *server {
	if s.leads {
		return s
	}
	if s.follows != nil && s.group.w.now-s.contact < 2*raftElection {
		return s.follows
	}
	return nil
}

// Propose implements [journal.Journal]. It randomly injects two faults: a re-election just before the entry, which
// makes its epoch stale, and a loss of leadership during it, which leaves its outcome unknown. A full disk admits only
// vital entries, such as deletions.
func (s *server) Propose(_ context.Context, e journal.Entry) error {
	g := s.group
	if !s.leads {
		return journal.ErrNotLeader
	}
	if g.full && !e.Vital() {
		return fmt.Errorf("%w: make room, or delete something", journal.ErrNoRoom)
	}
	data, err := journal.EncodeEntry(e)
	if err != nil {
		return err
	}
	if e, err = journal.DecodeEntry(data); err != nil {
		return err
	}
	if g.leader == s && s.diskFault == nil && s.writersHaveQuorum() && g.w.Rand().Float64() < regainShare && !g.stable {
		s.stepDown()
		g.elect(s)
	}
	lost := g.w.Rand().Float64() < loseShare && !g.stable
	switch {
	case g.leader != s, s.diskFault != nil: // the entry is not replicated
	case !s.writersHaveQuorum(), lost && g.w.Rand().IntN(2) == 0:
		g.pending = append(g.pending, pending{s.term, e})
	default:
		if err := g.commit(s.term, e); err != nil {
			return err
		}
		for _, o := range s.connected() {
			o.store(len(g.log) - 1)
		}
		s.apply(len(g.log) - 1)
		if !lost {
			return nil
		}
	}
	g.w.Note("%s does not know what became of an entry", s.host.Name)
	if lost {
		s.stepDown()
	}
	return journal.ErrUnknownOutcome
}

// Hub implements [journal.Journal].
func (s *server) Hub() *journal.Hub { return s.hub }

// Leadership implements [journal.Journal].
func (s *server) Leadership(f func(journal.Leadership)) {
	s.subscribers = append(s.subscribers, f)
	f(s.leadership())
}

// Barrier implements [journal.Journal].
func (s *server) Barrier(ctx context.Context) error { return s.VerifyLeader(ctx) }

// VerifyLeader implements [journal.Journal].
func (s *server) VerifyLeader(context.Context) error {
	if !s.leads || s.group.leader != s || !s.hasQuorum() {
		return journal.ErrNotLeader
	}
	return nil
}

// ReadIndex implements [journal.Journal].
func (s *server) ReadIndex(ctx context.Context) (uint64, error) {
	l := s.knownLeader()
	if l == nil || l != s && !(l.open && s.host.reaches(l.host) && l.host.reaches(s.host)) {
		return 0, fmt.Errorf("%w: no leader is known", journal.ErrNotLeader)
	}
	if err := l.VerifyLeader(ctx); err != nil {
		return 0, err
	}
	return l.hub.Seq(), nil
}

// Close implements [journal.Journal].
func (s *server) Close() error {
	s.crash()
	return nil
}
