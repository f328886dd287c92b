package liveness

import (
	"time"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
)

// Why implements [why.Teller]. It describes a node's heartbeats for "troupe why".
func (e *monitor) Why(about api.Key) *messages.Reason {
	return e.state.explain(about.Name, e.work.Now())
}

func (s *state) explain(node string, now time.Time) *messages.Reason {
	tracked := s.nodes[node]
	if tracked == nil {
		return nil
	}
	return why.WithTimeouts(s.explainHeartbeats(tracked, now), tracked.timeoutsText)
}

func (s *state) explainHeartbeats(tracked *nodeState, now time.Time) *messages.Reason {
	unreachable := tracked.downBeforeTerm || !tracked.unreachableSince.IsZero()
	switch {
	case unreachable && tracked.onTrial:
		return why.Stuck(catalog.NodeUnreachable, "is unreachable, and still on probation for an upgrade: to roll it back, kill its trouped process with SIGKILL, and start the agent if it does not restart")
	case tracked.downBeforeTerm:
		return why.Stuck(catalog.NodeUnreachable, "is unreachable: it has sent no heartbeat since before the current leader was elected")
	case tracked.fault.Message() != "":
		return why.Since(why.Waiting(catalog.NodeFault, "is sending heartbeats, but reports a fault: %s", tracked.fault.Message()), tracked.fault.since, time.Time{})
	case tracked.unreachableSince.IsZero() && !tracked.readyUnknown:
		return why.Since(why.Done("is sending heartbeats"), tracked.lastSeen, time.Time{})
	case tracked.unreachableSince.IsZero():
		return why.Since(why.Waiting(catalog.NodeRecovering, "has resumed sending heartbeats and will report its status shortly"), tracked.lastSeen, time.Time{})
	case tracked.evictionHeld:
		r := why.Stuck(catalog.NodeUnreachable, "is unreachable along with many other nodes, which may be a network failure: the eviction of its pods is delayed")
		return why.Since(r, tracked.lastSeen, s.heldSince.Add(s.timeouts.Hold))
	}
	evictAt := tracked.unreachableSince.Add(confirmDelay + tracked.timeouts.Unreachable)
	hasOwnTimeouts := tracked.timeoutsText != ""
	if hasOwnTimeouts && now.Before(evictAt) {
		return why.Since(why.Stuck(catalog.NodeUnreachable, "is unreachable: Services do not use its pods, which are replaced only when its failure timeouts have passed"), tracked.lastSeen, evictAt)
	}
	if lease := tracked.leaseExpiry.Add(liveness.Margin); now.Before(lease) {
		return why.Since(why.Stuck(catalog.NodeUnreachable, "is unreachable: pods that can move are replaced, at-most-once pods only after its lease has expired"), tracked.lastSeen, lease)
	}
	return why.Since(why.Stuck(catalog.NodeUnreachable, "is unreachable, and pods that can move are replaced"), tracked.lastSeen, time.Time{})
}
