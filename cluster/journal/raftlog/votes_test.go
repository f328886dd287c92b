package raftlog

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/internal/must"
)

// In the fixture (cluster_test.go), c.start(n) runs n voters. c.open(s, true) and c.add bring in another server as a
// non-voter, which autopilot would promote. c.write succeeds only once a leader is elected.

// The leader promotes the third server while the follower is cut off, and then dies. hashicorp/raft would refuse the
// vote to a supposed non-voter, which has the longer log, so neither survivor could be elected.
func TestAFollowerElectsAServerWhosePromotionItMissed(t *testing.T) {
	t.Parallel()
	t.Run("as a voter", func(t *testing.T) { testMissedPromotion(t, false) })
	t.Run("and its own", func(t *testing.T) { testMissedPromotion(t, true) })
}

// With missesOwn, the follower also misses its own promotion, and so considers itself a non-voter.
func testMissedPromotion(t *testing.T, missesOwn bool) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(1)
	// A long StableTime would not prevent promotions: autopilot ignores it until it has run for that long.
	c.leader().autopilot.pilot.DisableReconciliation()
	promote := func(leader, s *server) error {
		return leader.waitConfigChange(t.Context(), leader.raft.AddVoter(s.id, raft.ServerAddress(s.address), 0, 0))
	}
	add := func() *server {
		s := c.server()
		must.Succeed(t, c.open(s, true))
		s.autopilot.pilot.DisableReconciliation()
		c.add(s)
		must.Eventually(t, waitTimeout, "the new server has caught up", func() bool { return !s.CatchingUp() })
		return s
	}
	second, third := add(), add()
	if !missesOwn {
		must.Succeed(t, c.onLeader(func(l *server) error { return promote(l, second) }))
	}
	c.write("a", "1")
	c.awaitConverged()

	leader := c.leader()
	follower := c.followers(leader)[0]
	if follower.isVoter(third.id) {
		t.Fatal("autopilot has promoted the third server already")
	}
	c.network.set(true, leader.name, follower.name) // cuts the link
	must.Succeed(t, promote(leader, third))
	if missesOwn {
		must.Succeed(t, promote(leader, follower))
	}
	c.kill(leader)

	c.write("b", "1")
	c.awaitConverged()
	third.expectValue(t, "a", "1")
	follower.expectValue(t, "b", "1")
}

// All requests have the same term and come from one address. hashicorp/raft would repeat its vote for that address,
// even for another server.
func TestVotesDependOnTermAndLog(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	leader := c.leader()
	voter, demoted := c.followers(leader)[0], c.followers(leader)[1]
	c.kill(demoted)
	must.Succeed(t, c.onLeader(func(l *server) error { return l.waitConfigChange(t.Context(), l.raft.DemoteVoter(demoted.id, 0, 0)) }))
	c.kill(leader)

	lastTerm, lastIndex := voter.raft.CurrentTerm(), voter.raft.LastIndex()
	for _, step := range []struct {
		candidate string
		id        raft.ServerID
		lastTerm  uint64
		want      bool
	}{
		{"a server that is no member", "other", lastTerm, false},
		{"a non-voter with an older log", demoted.id, 1, false},
		{"a voter", leader.id, lastTerm, true},
		{"another server at the same address, in the same term", demoted.id, lastTerm, false},
	} {
		// The term and the index are well ahead of the voter's, so lastTerm alone decides whose log is newer.
		request := raft.RequestVoteRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(step.id), Addr: []byte(leader.address)},
			Term:      lastTerm + 10, LastLogTerm: step.lastTerm, LastLogIndex: lastIndex + 10,
		}
		var response raft.RequestVoteResponse
		must.Succeed(t, voter.transport.(raft.Transport).RequestVote(voter.id, "", &request, &response))
		if response.Granted != step.want {
			t.Errorf("vote for %s: got %t, want %t", step.candidate, response.Granted, step.want)
		}
	}
}
