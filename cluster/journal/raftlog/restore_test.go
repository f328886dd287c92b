package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/suite"
	"github.com/troupe-sh/troupe/internal/must"
)

// A restore or a recovery starts a new incarnation, which is part of the epoch and so fences earlier leaders. It also
// advances the sequence number by a billion, so that no resource version is reused.
//
// In the fixture (cluster_test.go), c.start(3) runs three voters of a cluster named "test", and c.write(name, value)
// stores one object. c.open(s, true) starts a new server that waits to be added, and c.open(s, false) restarts a
// member. Hub() is a server's replica, and announced is the leadership that it last reported.

func TestRestoreReplacesTheStateOnAllServers(t *testing.T) {
	t.Parallel()
	// amend edits the snapshot before it is installed, and can read the current state.
	amend := func(saved, now *journal.State) ([]journal.Change, error) {
		savedRecord, _ := saved.Get(suite.Pod("a"))
		currentRecord, _ := now.Get(suite.Pod("a"))
		return []journal.Change{suite.Set("amended", string(savedRecord.Value)+", then "+string(currentRecord.Value)), suite.Delete("filler-0")}, nil
	}
	c := newCluster(t, nil)
	c.start(3)
	filler := strings.Repeat("x", 300<<10) // so that there are several parts
	for i := range 10 {
		c.write(fmt.Sprint("filler-", i), filler)
	}
	c.write("a", "saved")
	c.awaitConverged()
	l := c.leader()
	var file bytes.Buffer
	saved, err := c.followers(l)[0].SaveSnapshot(&file)
	must.Succeed(t, err)
	if saved.Objects != 11 || saved.Sequence != l.Hub().Seq() || saved.Cluster != "test" {
		t.Errorf("saved %+v, want 11 objects of cluster test at the leader's sequence number", saved)
	}
	c.write("a", "later")
	c.write("b", "later")
	c.awaitConverged()

	for name, damaged := range map[string][]byte{
		"cut off": file.Bytes()[:file.Len()-10], "not a snapshot": []byte("a: b\n"), "empty": nil, "cut off in its head": file.Bytes()[:30],
		"damaged": bytes.Replace(file.Bytes(), []byte("xxx"), []byte("xyx"), 1),
		"head":    bytes.Replace(file.Bytes(), []byte(`"objects":11`), []byte(`"objects":12`), 1),
	} {
		if _, err := l.Restore(t.Context(), bytes.NewReader(damaged), amend); err == nil || !strings.Contains(err.Error(), "no objects were restored") {
			t.Errorf("%s: got %v, want a refusal that changes nothing", name, err)
		}
	}
	if _, _, err := ReadSaved(bytes.NewReader(file.Bytes()), "other", nil); err == nil || !strings.HasSuffix(err.Error(), `"troupe up --cluster test"`) {
		t.Errorf("another cluster name: got %v, want the flag that sets the name", err)
	}
	joining := c.server()
	must.Succeed(t, c.open(joining, true))
	if _, err := joining.Restore(t.Context(), bytes.NewReader(file.Bytes()), amend); !errors.Is(err, journal.ErrNotLeader) {
		t.Errorf("restore on a server that is not a member yet: got %v, want ErrNotLeader", err)
	}
	c.add(joining)
	c.awaitConverged()

	before := l.Hub().Seq()
	var cursors []*journal.Cursor
	for _, s := range c.all() {
		cursors = append(cursors, s.Hub().Subscribe(before, func() {}, "pods"))
	}
	var old, now journal.Epoch
	var mu sync.Mutex
	announcements := make(map[*server][]journal.Leadership)
	for _, s := range c.all() {
		s.Leadership(func(now journal.Leadership) {
			mu.Lock()
			defer mu.Unlock()
			announcements[s] = append(announcements[s], now)
		})
	}
	must.Succeed(t, c.onLeader(func(l *server) error {
		old = l.announced().Epoch
		if old == (journal.Epoch{}) {
			return journal.ErrNotLeader // it is not announced yet
		}
		_, err := l.Restore(t.Context(), bytes.NewReader(file.Bytes()), amend)
		return err
	}))
	must.Eventually(t, waitTimeout, "leadership is announced again", func() bool {
		l = c.leader()
		now = l.announced().Epoch
		return now.Incarnation > old.Incarnation
	})
	mu.Lock()
	i := slices.Index(announcements[l], journal.Leadership{Leader: true, Epoch: now})
	if i < 1 || announcements[l][i-1].Leader {
		t.Errorf("got %v, want a loss of leadership before the new epoch", announcements[l])
	}
	mu.Unlock()
	err = l.Journal.Propose(t.Context(), journal.Entry{Epoch: old, Base: l.Hub().Seq(), Changes: []journal.Change{suite.Set("a", "stale")}})
	if err == nil {
		t.Error("a write with the epoch from before the restore succeeded")
	}
	c.awaitConverged()
	for i, s := range c.all() {
		s.expectValue(t, "a", "saved")
		s.expectValue(t, "filler-9", filler)
		s.expectValue(t, "amended", "saved, then later")
		for _, name := range []string{"b", "filler-0"} {
			if _, ok := s.Hub().Get(suite.Pod(name)); ok {
				t.Errorf("%s has %s, which is not in the amended snapshot", s.name, name)
			}
		}
		if seq := s.Hub().Seq(); seq < before+1_000_000_000 {
			t.Errorf("%s is at change %d after %d, want a jump of a billion", s.name, seq, before)
		}
		if e := s.Hub().Snapshot().Epoch(); e.Incarnation != now.Incarnation || e.Term < old.Term {
			t.Errorf("%s applied epoch %v after %v, want the new incarnation", s.name, e, old)
		}
		if _, _, err := cursors[i].Next(10); !errors.Is(err, journal.ErrGone) {
			t.Errorf("a watcher on %s got %v, want %v", s.name, err, journal.ErrGone)
		}
	}
	c.write("c", "after")
	c.awaitConverged()
	// The restore survives a restart of all servers, with and without a Raft snapshot.
	c.leader().awaitSnapshot(t)
	for _, s := range c.all() {
		must.Succeed(t, s.Close())
		must.Succeed(t, c.open(s, false))
	}
	c.awaitConverged()
	for _, s := range c.all() {
		s.expectValue(t, "a", "saved")
		s.expectValue(t, "c", "after")
	}
}

func TestRecoveryFromALostQuorum(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	c.write("a", "1")
	c.awaitConverged()
	before := c.leader().Hub().Snapshot()
	for _, s := range c.all() {
		c.kill(s)
	}
	survivor, others := c.all()[1], c.all()[:1]
	others = append(others, c.all()[2])
	empty := c.server()
	expectError(t, Recover(Options{Dir: empty.dir, Decode: suite.Decode, Log: c.log}), "contains no journal")
	must.Succeed(t, Recover(Options{Dir: survivor.dir, Address: survivor.address, Decode: suite.Decode, Log: c.log}))
	must.Succeed(t, c.open(survivor, false))
	expectError(t, Recover(Options{Dir: survivor.dir, Decode: suite.Decode, Log: c.log}), "in use by another agent")
	c.write("b", "1")
	survivor.expectValue(t, "a", "1")
	now := survivor.Hub().Snapshot()
	if !before.Epoch().Before(now.Epoch()) || now.Incarnation() != before.Incarnation()+1 || now.Seq() != before.Seq()+1_000_000_001 {
		t.Errorf("epoch %v, change %d after epoch %v, change %d; want the next incarnation, and a jump of a billion plus one write", now.Epoch(), now.Seq(), before.Epoch(), before.Seq())
	}

	// The other two return and elect a leader, but the survivor rejects them.
	for _, s := range others {
		must.Succeed(t, c.open(s, false))
	}
	left := others[0]
	must.Eventually(t, waitTimeout, "the others elect and write", func() bool {
		for _, s := range others {
			if s.propose(t.Context(), suite.Set("c", "left behind")) == nil {
				left = s
				return true
			}
		}
		return false
	})
	expectError(t, left.network.ping(survivor.ID(), survivor.address), "different histories")
	must.Succeed(t, survivor.propose(t.Context(), suite.Set("b", "2")))
	survivor.expectValue(t, "b", "2")
	if _, ok := survivor.Hub().Get(suite.Pod("c")); ok {
		t.Error("the survivor has a write from the old cluster")
	}
	for _, s := range others {
		c.kill(s)
	}
	must.Succeed(t, c.open(empty, true))
	must.Eventually(t, waitTimeout, "a new server is added", func() bool {
		return survivor.AddServer(t.Context(), empty.ID(), empty.address) == nil
	})
	await(t, empty.Settled(), "settled replica")
	empty.expectValue(t, "b", "2")
	if e := empty.Hub().Snapshot().Epoch(); e.Incarnation != now.Incarnation() {
		t.Errorf("epoch %v, want incarnation %d", e, now.Incarnation())
	}
}

// Recover resets the journal to all its readable state, as "troupe recover" does.
func Recover(o Options) error {
	return Reset(o, func(readable *journal.State) (*journal.State, error) {
		if readable.Seq() == 0 {
			return nil, ErrNothingReadable
		}
		return readable, nil
	})
}
