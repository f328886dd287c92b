package liveness

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// A node can send heartbeats and still be unable to work: its disk has failed or stalled, its copy of the
// cluster state is stale, or the leader cannot connect to it. The heartbeat then carries a fault. This file
// decides when the leader marks such a node NotReady.

// How long a node must report a fault before it is marked NotReady.
const (
	diskErrorGrace = 3 * time.Second
	stallGrace     = 20 * time.Second
	staleGrace     = 30 * time.Second
	// A stall counts as a failure after this multiple of Patience.NotReady. Fencing kills pods
	// and a volume failover loses writes, whereas a stall that heals loses nothing.
	stallFailureFactor = 4
)

// reportedFault is the fault in a node's latest heartbeat.
type reportedFault struct {
	liveness.Fault
	since time.Time // when the leader began to attribute it to the node
	// fresh allows one write per heartbeat: the node may have recovered since, and written its status.
	fresh bool
}

// recordFault records the fault in a node's heartbeat.
func (s *state) recordFault(node string, f liveness.Fault, now time.Time) {
	tracked := s.nodes[node]
	if tracked == nil {
		return
	}
	if f.Reason != tracked.fault.Reason {
		tracked.fault.since = now
	}
	if tracked.firstBeat.IsZero() {
		tracked.firstBeat = now
	}
	tracked.fault.Fault = f
	tracked.fault.fresh = true
	tracked.lastBeat = now
}

// respondedLate is called when the leader was slow to respond to heartbeats, or failed to verify its leadership.
// Faults other than those of a disk may then be the leader's doing, so their timers restart. So does the wait before a
// leadership transfer.
func (s *state) respondedLate(now time.Time) {
	s.postponeTransfer(now)
	for _, tracked := range s.nodes {
		if !tracked.fault.OfDisk() {
			tracked.fault.since = now
		}
	}
}

// deferDoubtfulFaults restarts the timers of faults that must not be acted on. Without a quorum of
// working disks, a condition would be committed only after the fault has healed.
func (s *state) deferDoubtfulFaults(leaderStalled bool, now time.Time) {
	servers := 0 // that are reachable
	broken := 0  // those of the servers with a disk fault
	faulty := 0  // nodes with any fault
	for _, tracked := range s.nodes {
		if !tracked.unreachableSince.IsZero() {
			tracked.fault = reportedFault{}
		}
		if tracked.fault.Reason != "" {
			faulty++
		}
		if tracked.server && tracked.unreachableSince.IsZero() {
			servers++
			if tracked.fault.OfDisk() {
				broken++
			}
		}
	}
	// When a mass failure ends, the nodes that are still faulty get time to recover too.
	recovering := s.manyFaulty && !isMassFailure(faulty, len(s.nodes))
	s.manyFaulty = isMassFailure(faulty, len(s.nodes))
	noDiskQuorum := broken > 0 && 2*broken >= servers
	if leaderStalled || recovering || s.singleNode() || noDiskQuorum {
		for _, tracked := range s.nodes {
			tracked.fault.since = now
		}
	}
}

// isMassFailure reports whether n failures among all nodes are likely to have a common cause: there are at
// least three, and they affect more than a third of the nodes.
func isMassFailure(n, all int) bool { return n >= 3 && 3*n > all }

// confirmedFault returns a node's fault once it has lasted long enough.
func (s *state) confirmedFault(tracked *nodeState) (f liveness.Fault, ok bool) {
	f = tracked.fault.Fault
	lasted := tracked.lastSeen.Sub(tracked.fault.since)
	switch {
	case f.Reason == liveness.DataDirectoryFailed:
		return f, lasted >= diskErrorGrace
	case lasted < tracked.timeouts.Silence, s.manyFaulty && lasted < s.timeouts.Hold:
		// Wait at least as long as for an unreachable node (Silence), and longer in a mass failure (Hold).
		return f, false
	case f.Reason == liveness.DataDirectoryStalled:
		if limit := stallFailureFactor * tracked.timeouts.NotReady; lasted >= limit {
			f = liveness.Fault{Reason: liveness.DataDirectoryFailed, Detail: fmt.Sprintf("a write has not returned for %s", limit)}
		}
		return f, lasted >= stallGrace
	case f.Reason == liveness.UnreachableFromLeader:
		return f, lasted >= tracked.timeouts.Lease // which has then expired on the node, so fencing kills nothing more
	}
	return f, f.Reason == liveness.ReplicaStale && lasted >= staleGrace
}

// markFaulty returns the changes that mark a node NotReady for its fault, if that is due. The
// node replaces the condition when it has recovered.
func (s *state) markFaulty(n *corev1.Node, tracked *nodeState, lookup func(api.Key) api.Object, now time.Time) []command.Change {
	f, ok := s.confirmedFault(tracked)
	if !ok || !tracked.fault.fresh {
		return nil
	}
	// A new leader counts a stall from zero, which must not turn DataDirectoryFailed back into a mere stall.
	if marked := liveness.FaultOf(n).Reason; marked == f.Reason || marked == liveness.DataDirectoryFailed && f.OfDisk() {
		return nil
	}
	tracked.fault.fresh = false
	stamp := metav1.NewTime(now.Truncate(time.Second))
	ready := corev1.NodeCondition{
		Type: corev1.NodeReady, Status: corev1.ConditionFalse, Reason: f.Reason, Message: f.Message(), LastHeartbeatTime: stamp, LastTransitionTime: stamp,
	}
	update := n.DeepCopy()
	if i := slices.IndexFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == corev1.NodeReady }); i < 0 {
		update.Status.Conditions = append(update.Status.Conditions, ready)
	} else {
		if old := n.Status.Conditions[i]; old.Status == ready.Status {
			ready.LastTransitionTime = old.LastTransitionTime
		}
		update.Status.Conditions[i] = ready
	}
	return []command.Change{
		{Op: command.Status, Key: api.KeyOf(n), Object: update, UID: n.UID, Version: api.VersionOf(n)},
		command.Event(n, lookup, "node-controller", "", corev1.EventTypeWarning, f.Reason, fmt.Sprintf("Node %s is not ready: %s", n.Name, ready.Message), now),
	}
}
