package liveness

import (
	"time"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
)

// Why implements [why.Teller], about a node.
func (e *monitor) Why(about api.Key) *messages.Reason {
	return e.state.explain(about.Name, e.work.Now())
}

func (s *state) explain(node string, now time.Time) *messages.Reason {
	m := s.nodes[node]
	if m == nil {
		return nil
	}
	return why.WithTimeouts(s.explainHeartbeats(m, now), m.timeouts)
}

func (s *state) explainHeartbeats(m *nodeState, now time.Time) *messages.Reason {
	switch {
	case m.downBeforeTerm:
		return why.Stuck("NodeUnreachable", "is unreachable: it has sent no heartbeat since before the current leader was elected")
	case m.fault.Message() != "":
		return why.Since(why.Warn(why.Waiting("NodeFault", "is sending heartbeats, but reports a fault: %s", m.fault.Message())), m.fault.since, time.Time{})
	case m.unreachableSince.IsZero() && !m.unknown:
		return why.Since(why.Done("is sending heartbeats"), m.lastSeen, time.Time{})
	case m.unreachableSince.IsZero():
		return why.Since(why.Waiting("NodeRecovering", "has resumed sending heartbeats and will report its status shortly"), m.lastSeen, time.Time{})
	case m.held:
		r := why.Stuck("NodeUnreachable", "is unreachable along with many other nodes, which may be a network failure: the eviction of its pods is delayed")
		return why.Since(r, m.lastSeen, s.heldSince.Add(s.patience.Hold))
	}
	if evictAt := m.unreachableSince.Add(confirmDelay + m.patience.Unreachable); m.timeouts != "" && now.Before(evictAt) {
		return why.Since(why.Stuck("NodeUnreachable", "is unreachable: Services do not use its pods, which are replaced only when its failure timeouts have passed"), m.lastSeen, evictAt)
	}
	if lease := m.expires.Add(liveness.Margin); now.Before(lease) {
		return why.Since(why.Stuck("NodeUnreachable", "is unreachable: pods that can move are replaced, at-most-once pods only after its lease has expired"), m.lastSeen, lease)
	}
	return why.Since(why.Stuck("NodeUnreachable", "is unreachable, and pods that can move are replaced"), m.lastSeen, time.Time{})
}
