package liveness

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// Heartbeats and Raft use different ports. A leader is isolated if it cannot exchange heartbeats
// with most of the voters that respond to Raft. The fault is then probably its own, so it marks no
// node, and transfers leadership before the nodes' leases expire.

const (
	// overdueAfter is when a node's heartbeat counts as missing.
	overdueAfter = 2 * liveness.Every
	// leaseDivisor sets the wait before an isolated leader transfers leadership: the lease duration divided by
	// it.
	leaseDivisor = 5
	// returnWindow is the time after a transfer in which regaining leadership shows that the
	// successors were isolated too.
	returnWindow = time.Minute

	isolationAdvice = "cannot exchange heartbeats with most servers, although Raft reaches them: " +
		"allow TCP in both directions on the agents' second port (7421 by default)"
)

// isolation is the state of a leader that is isolated.
type isolation struct {
	since      time.Time
	transferAt time.Time
	widespread bool // most nodes are affected, so another leader is unlikely to reach fewer
	reported   bool
}

func (m *nodeState) exchangesHeartbeats(now time.Time) bool {
	return now.Sub(m.lastBeat) < overdueAfter && m.fault.Reason != liveness.UnreachableFromLeader
}

// detectIsolation runs before each tick. responding are the journal IDs of the other voters that
// respond to Raft. For up to Patience.Hold, an isolated leader keeps restarting the nodes' timers.
func (s *state) detectIsolation(responding []string, now time.Time) {
	var affected []*nodeState
	voters, affectedVoters, healthy := 0, 0, 0
	for name, tracked := range s.nodes {
		raftDown := tracked.server && !slices.Contains(responding, tracked.journalID)
		if name == s.self || tracked.markedDown || raftDown {
			continue // its failure has another cause
		}
		if tracked.server {
			voters++
		}
		if tracked.exchangesHeartbeats(now) {
			healthy++
			continue
		}
		affected = append(affected, tracked)
		if tracked.server {
			affectedVoters++
		}
	}
	reachesHalfOfVoters := 2*affectedVoters <= voters
	singleVoterFault := affectedVoters == 1 && healthy > 0
	if reachesHalfOfVoters || singleVoterFault {
		s.isolation = nil
		if now.Sub(s.termStart) >= returnWindow {
			s.regainedLeadership = false
		}
		return
	}
	if s.isolation == nil {
		s.isolation = &isolation{since: now}
		s.postponeTransfer(now)
	}
	if leader := s.nodes[s.self]; leader == nil || now.Sub(leader.lastBeat) >= overdueAfter { // this agent is starting or overloaded
		s.postponeTransfer(now)
	}
	s.isolation.widespread = len(affected) > max(healthy, 1)
	if now.Sub(s.isolation.since) >= s.timeouts.Hold {
		return
	}
	for _, tracked := range affected {
		tracked.lastSeen = now
		tracked.unreachableSince = time.Time{}
		tracked.fault.since = now
	}
}

// postponeTransfer restarts the wait before a transfer. All nodes get time to connect to a new leader.
func (s *state) postponeTransfer(now time.Time) {
	if s.isolation != nil {
		allConnectedAt := s.termStart.Add(s.connectTime)
		connecting := max(allConnectedAt.Sub(now), 0)
		s.isolation.transferAt = now.Add(connecting + s.timeouts.Lease/leaseDivisor)
	}
}

// beginTransfer reports whether to transfer leadership now. A leader that has regained leadership soon after a
// transfer keeps it, because its successors were isolated too.
func (s *state) beginTransfer(now time.Time) bool {
	isolated := s.isolation != nil && s.isolation.widespread
	transferDue := isolated && !now.Before(s.isolation.transferAt)
	if !transferDue || s.regainedLeadership {
		return false
	}
	s.postponeTransfer(now) // in case it fails
	return true
}

// reportIsolation returns an event about the leader's Node, in time to commit it before a transfer.
func (s *state) reportIsolation(n *corev1.Node, lookup func(api.Key) api.Object, now time.Time) []command.Change {
	i := s.isolation
	if i == nil || i.reported || n.Name != s.self || i.transferAt.Sub(now) > tickEvery {
		return nil
	}
	i.reported = true
	return []command.Change{command.Event(n, lookup, "node-controller", "", corev1.EventTypeWarning, "LeaderIsolated", "As the leader, node "+n.Name+" "+isolationAdvice, now)}
}
