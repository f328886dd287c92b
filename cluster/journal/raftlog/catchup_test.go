package raftlog

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/suite"
	"github.com/troupe-sh/troupe/internal/must"
)

// A server whose journal is damaged moves it aside and rebuilds it from the leader. It may have forgotten votes and
// acknowledged entries, so it must not count towards a quorum until it has caught up. The founder is the server that
// bootstrapped the cluster, and the ballot file holds a server's term and vote.
//
// In the fixture (cluster_test.go), the founder is c.all()[0]. c.kill crashes a server, and c.open restarts it; the
// boolean is Options.Join, without which a new server would bootstrap its own cluster. Recalled reports that a server
// has replayed its state from disk, and Settled that a quorum has confirmed it as current. The watermark file records
// the journal's progress outside its directory, and so reveals lost entries.

// startRebuildable starts three servers that rebuild a damaged journal when they are opened again. They compare their
// states' checksums at the interval compare.
func startRebuildable(t *testing.T, compare time.Duration) *cluster {
	c := newCluster(t, nil)
	c.change = func(o *Options) {
		o.Watermark, o.CompareInterval, o.Heartbeat = o.Dir+".watermark", compare, 500*time.Millisecond
		for _, s := range c.all() {
			if s.dir == o.Dir && s.Journal != nil {
				o.ID, o.HasPeers = s.ID(), true
			}
		}
	}
	c.start(3)
	return c
}

// awaitVote waits until s has caught up and is a voter again.
func (c *cluster) awaitVote(s *server) {
	c.t.Helper()
	await(c.t, s.Settled(), "settled replica")
	must.Eventually(c.t, waitTimeout, s.name+" votes again", func() bool { return slices.Contains(c.leader().voters(), s.id) })
}

// segments returns the files of the server's log.
func segments(t *testing.T, s *server) []string {
	names, err := filepath.Glob(filepath.Join(s.dir, logDir, "*"+segmentSuffix))
	if err != nil || len(names) == 0 {
		t.Fatalf("segments of %s: %v, %v", s.name, names, err)
	}
	return names
}

func TestAFounderThatLostItsJournalRejoins(t *testing.T) {
	t.Parallel()
	c := startRebuildable(t, time.Hour)
	founder := c.all()[0]
	for name, fault := range map[string]func() error{
		"directory": func() error { return os.RemoveAll(founder.dir) },
		"log":       func() error { return os.Truncate(segments(t, founder)[0], 0) },
		"ballot":    func() error { return os.Remove(filepath.Join(founder.dir, ballotFile)) },
	} {
		c.write("before "+name, "1")
		c.kill(founder)
		must.Succeed(t, fault())
		c.setLinksCut(founder, true, true) // in both directions
		must.Succeed(t, c.open(founder, false))
		if !founder.Rebuilding() || founder.Recalled() || len(founder.voters()) > 0 {
			t.Fatalf("lost %s: the server starts with the voters %v, rebuilding %t; want a rebuild from an empty state", name, founder.voters(), founder.Rebuilding())
		}
		c.write("after "+name, "1")
		c.setLinksCut(founder, false, false) // reconnects it
		c.awaitVote(founder)
		founder.expectValue(t, "before "+name, "1")
		founder.expectValue(t, "after "+name, "1")
	}
}

// The first entries of the log name the founder as the only voter. It could therefore elect itself before it has the
// rest. Setting catchUpKey marks its rebuild as unfinished.
func TestAHalfRebuiltFounderStartsNoElection(t *testing.T) {
	t.Parallel()
	c := newCluster(t, func(o *Options) { o.Heartbeat = 20 * time.Millisecond })
	founder := c.server()
	must.Succeed(t, c.open(founder, false))
	c.write("a", "1")
	must.Succeed(t, founder.stable.Set([]byte(catchUpKey), []byte("true")))
	term := founder.raft.CurrentTerm()
	c.kill(founder)
	must.Succeed(t, c.open(founder, false))
	time.Sleep(20 * founder.options.Heartbeat) // Raft has no virtual clock, and no event marks an election that does not start
	if founder.raft.State() != raft.Follower || founder.raft.CurrentTerm() != term || founder.Recalled() {
		t.Errorf("the server is %s in term %d after term %d; recalled %t; want a follower in the same term that has replayed nothing", founder.raft.State(), founder.raft.CurrentTerm(), term, founder.Recalled())
	}
}

// Two servers acknowledge ten writes, and one of them then loses those entries. If it voted for the third server,
// which never had them, the writes would be lost.
func TestAServerWithAShortenedLogDoesNotElectOneThatIsBehind(t *testing.T) {
	t.Parallel()
	c := startRebuildable(t, time.Hour)
	behind, shortened, complete := c.all()[0], c.all()[1], c.all()[2]
	c.awaitConverged()
	c.kill(behind)
	end := shortened.logOnDisk().segments[0].end
	for i := range 10 {
		c.write(fmt.Sprint(i), "acknowledged")
	}
	c.kill(complete)
	c.kill(shortened)
	must.Succeed(t, os.Truncate(segments(t, shortened)[0], end))

	must.Succeed(t, c.open(behind, false))
	must.Succeed(t, c.open(shortened, true))
	must.Eventually(t, waitTimeout, "the server that is behind campaigns", func() bool { return behind.raft.State() != raft.Follower })
	vote := &raft.RequestVoteRequest{RPCHeader: raft.RPCHeader{ID: []byte(behind.id)}}
	must.Eventually(t, waitTimeout, "the server with the shortened log refuses to vote", func() bool {
		err := behind.transport.(*raftTransport).RequestVote(shortened.id, raft.ServerAddress(shortened.address), vote, &raft.RequestVoteResponse{})
		if err == nil {
			t.Fatal("the server with the shortened log accepted a vote request")
		}
		return strings.Contains(err.Error(), errCatchingUp.Error())
	})
	for _, s := range []*server{behind, shortened} {
		if id, _ := s.Leader(); id != "" {
			t.Fatalf("%s follows a leader that lacks acknowledged writes", s.name)
		}
	}

	must.Succeed(t, c.open(complete, true))
	c.awaitVote(shortened)
	c.awaitConverged()
	for _, s := range c.all() {
		for i := range 10 {
			s.expectValue(t, fmt.Sprint(i), "acknowledged")
		}
	}
}

func TestADivergedReplicaIsRebuilt(t *testing.T) {
	t.Parallel()
	c := startRebuildable(t, 50*time.Millisecond)
	for _, role := range []string{"follower", "leader"} {
		before := c.leader().Hub().Snapshot()
		c.write(role, "right")
		c.awaitConverged()
		victim := c.leader()
		if role == "follower" {
			victim = c.followers(victim)[0]
		}
		// Give the victim's in-memory replica (Hub) another value at the same sequence number.
		wrong, err := before.Amended([]journal.Change{suite.Set(role, "wrong")})
		must.Succeed(t, err)
		victim.Hub().Publish(wrong)
		c.write("next", role)

		expectError(t, await(t, victim.Diverged(), "report of divergence"), "differs from that of a majority")
		if !victim.checksumMismatch.Load() {
			t.Errorf("%s: the mismatch is in no metric", role)
		}
		c.kill(victim)
		must.Succeed(t, c.open(victim, true))
		c.awaitVote(victim)
		victim.expectValue(t, role, "right")
		for _, s := range c.all() {
			if len(s.diverged) > 0 || s == victim && s.rebuilt.reason != reasonChecksum {
				t.Errorf("%s: %s has diverged %d times, and was rebuilt for %q", role, s.name, len(s.diverged), s.rebuilt.reason)
			}
		}
	}
}

// If all servers are damaged, none can rebuild from a leader. Recovery must then read the files that were moved aside.
func TestRecoveryUsesFilesThatWereSetAside(t *testing.T) {
	t.Parallel()
	c := startRebuildable(t, time.Hour)
	c.write("a", "1")
	c.awaitConverged()
	for _, s := range c.all() {
		c.kill(s)
	}
	for _, s := range c.all() {
		must.Succeed(t, os.Remove(filepath.Join(s.dir, ballotFile)))
		must.Succeed(t, c.open(s, true))
	}
	first := c.all()[0]
	c.kill(first)
	must.Succeed(t, Recover(Options{Dir: first.dir, Watermark: first.dir + ".watermark", Address: first.address, Decode: suite.Decode, Log: c.log}))
	must.Succeed(t, c.open(first, false))
	for _, s := range c.all()[1:] {
		c.add(s)
		c.awaitVote(s)
		s.expectValue(t, "a", "1")
	}
}
