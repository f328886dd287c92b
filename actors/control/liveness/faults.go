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

// report records the fault in a node's heartbeat.
func (s *state) report(node string, f liveness.Fault, now time.Time) {
	m := s.nodes[node]
	if m == nil {
		return
	}
	if f.Reason != m.fault.Reason {
		m.fault.since = now
	}
	if m.firstBeat.IsZero() {
		m.firstBeat = now
	}
	m.fault.Fault, m.fault.fresh, m.lastBeat = f, true, now
}

// respondedLate restarts the timers of the faults that a slow leader causes.
func (s *state) respondedLate(now time.Time) {
	s.postponeTransfer(now)
	for _, m := range s.nodes {
		if !m.fault.OfDisk() {
			m.fault.since = now
		}
	}
}

// attributeFaults restarts the timers of faults that must not be acted on. Without a quorum of
// working disks, a condition would be committed only after the fault has healed.
func (s *state) attributeFaults(late bool, now time.Time) {
	servers, broken, faulty := 0, 0, 0
	for _, m := range s.nodes {
		if !m.unreachableSince.IsZero() {
			m.fault = reportedFault{}
		}
		if m.fault.Reason != "" {
			faulty++
		}
		if m.server && m.unreachableSince.IsZero() {
			servers++
			if m.fault.OfDisk() {
				broken++
			}
		}
	}
	recovering := s.manyFaulty && !isMany(faulty, len(s.nodes)) // the others get time to follow
	s.manyFaulty = isMany(faulty, len(s.nodes))
	noDiskQuorum := broken > 0 && 2*broken >= servers
	if late || recovering || s.singleNode() || noDiskQuorum {
		for _, m := range s.nodes {
			m.fault.since = now
		}
	}
}

// isMany reports whether n failures among all nodes are likely to have a common cause.
func isMany(n, all int) bool { return n >= 3 && 3*n > all }

// confirmedFault returns a node's fault once it has lasted long enough.
func (s *state) confirmedFault(m *nodeState) (f liveness.Fault, ok bool) {
	f, lasted := m.fault.Fault, m.lastSeen.Sub(m.fault.since)
	switch {
	case f.Reason == liveness.DataDirectoryFailed:
		return f, lasted >= diskErrorGrace
	case lasted < m.patience.Silence, s.manyFaulty && lasted < s.patience.Hold:
		return f, false
	case f.Reason == liveness.DataDirectoryStalled:
		if limit := stallFailureFactor * m.patience.NotReady; lasted >= limit {
			f = liveness.Fault{Reason: liveness.DataDirectoryFailed, Detail: fmt.Sprintf("a write has not returned for %s", limit)}
		}
		return f, lasted >= stallGrace
	case f.Reason == liveness.UnreachableFromLeader:
		return f, lasted >= m.patience.Lease // which has then expired on the node, so fencing kills nothing more
	}
	return f, f.Reason == liveness.ReplicaStale && lasted >= staleGrace
}

// markFaulty returns the changes that mark a node NotReady for its fault, if that is due. The
// node replaces the condition when it has recovered.
func (s *state) markFaulty(n *corev1.Node, m *nodeState, last func(api.Key) api.Object, now time.Time) []command.Change {
	f, ok := s.confirmedFault(m)
	if !ok || !m.fault.fresh {
		return nil
	}
	// A new leader counts a stall from zero, which must not lift the fence.
	if marked := liveness.FaultOf(n).Reason; marked == f.Reason || marked == liveness.DataDirectoryFailed && f.OfDisk() {
		return nil
	}
	m.fault.fresh = false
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
		command.Event(n, last, "node-controller", "", corev1.EventTypeWarning, f.Reason, fmt.Sprintf("Node %s is not ready: %s", n.Name, ready.Message), now),
	}
}
