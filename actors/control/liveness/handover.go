package liveness

import (
	"slices"
	"time"

	"github.com/troupe-sh/troupe/cluster/liveness"
)

// A witness must be able to win an election, because it may have the longest log. It then hands
// leadership to a server that is no witness, and keeps leading while none can take it.

const (
	// handOverRetry is the time between attempts. Writes wait during each.
	handOverRetry = 5 * time.Second
	// previousLeaderWait is how long the previous leader must send heartbeats before it is a
	// successor. It may have stepped down because it is isolated, and needs that long to report it.
	previousLeaderWait = 6 * liveness.Every
)

func (s *state) leadsAsWitness() bool {
	own := s.nodes[s.self]
	return own != nil && own.witness
}

// beginHandOver returns the journal IDs of the servers that can take over now, if the leader is a
// witness. responding are the other voters that respond to Raft, and previous is the last other leader.
func (s *state) beginHandOver(responding []string, previous string, now time.Time) (successors []string) {
	if !s.leadsAsWitness() || now.Before(s.nextHandOver) {
		return nil
	}
	for _, m := range s.nodes {
		eligible := m.server && !m.witness && m.isHealthy(now)
		recentLeader := m.journalID == previous && now.Sub(m.firstBeat) < previousLeaderWait
		if eligible && slices.Contains(responding, m.journalID) && !recentLeader {
			successors = append(successors, m.journalID)
		}
	}
	if len(successors) > 0 {
		s.nextHandOver = now.Add(handOverRetry)
	}
	slices.Sort(successors)
	return successors
}
