package liveness

import (
	"slices"
	"time"

	"github.com/troupe-sh/troupe/cluster/liveness"
)

// A witness is a server that votes in Raft but runs no workloads. It must be able to win an election,
// because it may have the longest log. It then hands leadership to a regular server, and keeps leading while
// none can take it. A journal ID is a server's Raft ID.

const (
	// handOverRetry is the time between attempts. Writes wait during each.
	handOverRetry = 5 * time.Second
	// previousLeaderWait is how long the previous leader must send heartbeats before it is a
	// successor. It may have stepped down because it is isolated, and needs that long to report it.
	previousLeaderWait = 6 * liveness.Every
)

func (s *state) leadsAsWitness() bool {
	leader := s.nodes[s.self]
	return leader != nil && leader.witness
}

// beginHandOver returns the journal IDs of the servers that can take over now, if the leader is a
// witness. responding are the other voters that respond to Raft, and previous is the last other leader.
func (s *state) beginHandOver(responding []string, previous string, now time.Time) (successors []string) {
	if !s.leadsAsWitness() || now.Before(s.nextHandOver) {
		return nil
	}
	for _, tracked := range s.nodes {
		eligible := tracked.server && !tracked.witness && tracked.isHealthy(now)
		recentLeader := tracked.journalID == previous && now.Sub(tracked.firstBeat) < previousLeaderWait
		if eligible && slices.Contains(responding, tracked.journalID) && !recentLeader {
			successors = append(successors, tracked.journalID)
		}
	}
	if len(successors) > 0 {
		s.nextHandOver = now.Add(handOverRetry)
	}
	slices.Sort(successors)
	return successors
}
