package liveness

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// A node's heartbeats can report a fault, such as a failed disk. If it lasts, the leader marks the node NotReady,
// and may fence it: it stops renewing the 15 s lease without which the node kills its at-most-once pods. The world
// is in state_test.go. wantUnhealthy lists nodes with their Ready status.
// "ended" means that the lease has expired.
//
// The nodes are n1, n2 and so on. w.run advances the time, with a heartbeat from each node every second. A lease counts
// as expired after 18 s, which includes a margin of 3 s.

// newFaultyWorld returns a cluster whose first nodes are servers, and in which some report a fault.
func newFaultyWorld(t *testing.T, servers, workers int, reason string, faulty ...string) *world {
	w := newWorld(t, servers+workers)
	for _, n := range w.nodes[:servers] {
		n.Annotations = map[string]string{api.JournalAnnotation: n.Name}
	}
	w.s.observeNodes(w.nodes, w.now)
	w.faults = map[string]liveness.Fault{}
	for _, name := range faulty {
		w.faults[name] = liveness.Fault{Reason: reason}
	}
	return w
}

// wantMarked checks the fault that is recorded on a node (2 is n2), and whether the node still gets a lease.
func (w *world) wantMarked(node int, reason string, leased bool) {
	w.t.Helper()
	n := w.nodes[node-1]
	if got, lease := liveness.FaultOf(n).Reason, w.s.grantLease(n.Name, w.now); got != reason || lease > 0 != leased {
		w.t.Errorf("%s has the reason %q and a lease of %s, want %q and leased=%t", n.Name, got, lease, reason, leased)
	}
}

// The grace period is 3 s for a failed disk, and one lease for a node to which the leader cannot connect.
func TestAFaultyNodeIsFencedUntilItRecovers(t *testing.T) {
	for reason, grace := range map[string]time.Duration{liveness.DataDirectoryFailed: diskErrorGrace, liveness.UnreachableFromLeader: 15 * time.Second} {
		w := newFaultyWorld(t, 3, 0, reason, "n2")
		w.run(grace)
		w.wantMarked(2, "", true)
		w.run(time.Second)
		w.wantMarked(2, reason, false)
		w.run(17 * time.Second)
		w.wantUnhealthy("while its lease may be valid", "n2 False")
		w.run(time.Second)
		w.wantUnhealthy("after its lease", "n2 False ended")

		clear(w.faults)
		w.run(time.Second)
		w.nodes[1].Status.Conditions[0].Status = corev1.ConditionTrue
		w.run(time.Second)
		w.wantUnhealthy("recovered", "")
		w.wantMarked(2, "", false)
		w.run(leaseCooldown)
		w.wantMarked(2, "", true)
	}
}

// A stalled disk marks the node after 20 s. After 2 minutes it counts as failed, and the lease is no longer renewed.
func TestAStallIsFencedOnlyAfterMinutes(t *testing.T) {
	w := newFaultyWorld(t, 1, 1, liveness.DataDirectoryStalled, "n2")
	w.run(stallGrace)
	w.wantMarked(2, "", true)
	w.run(90 * time.Second)
	w.wantMarked(2, liveness.DataDirectoryStalled, true)
	w.run(30 * time.Second)
	w.wantUnhealthy("after minutes", "n2 False ended")
	// A new leader times the stall from zero, but must keep the node fenced.
	w.s = newState(liveness.Patience{})
	w.s.begin(w.nodes, w.now)
	w.run(time.Minute)
	w.wantMarked(2, liveness.DataDirectoryFailed, false)
	// The heartbeat timeout is 4 s.
	w.stopHeartbeats("n2")
	w.run(4500 * time.Millisecond)
	w.wantUnhealthy("powered off", "n2 Unknown ended")
}

func TestAStaleNodeKeepsItsLease(t *testing.T) {
	w := newFaultyWorld(t, 3, 0, liveness.ReplicaStale, "n2")
	w.run(10 * time.Minute)
	w.wantMarked(2, liveness.ReplicaStale, true)
}

// No node is marked if the cluster cannot do without it, or if the cause is probably not its own.
func TestFaultsThatAreNotActedOn(t *testing.T) {
	for name, w := range map[string]*world{
		"a single node":       newFaultyWorld(t, 0, 1, liveness.DataDirectoryFailed, "n1"),
		"the only server":     newFaultyWorld(t, 1, 2, liveness.DataDirectoryStalled, "n1"),
		"shared storage":      newFaultyWorld(t, 1, 1, liveness.DataDirectoryStalled, "n1", "n2"),
		"a quorum of servers": newFaultyWorld(t, 3, 0, liveness.DataDirectoryStalled, "n1", "n2"),
		"many workers":        newFaultyWorld(t, 1, 3, liveness.UnreachableFromLeader, "n2", "n3", "n4"),
		"an unknown reason":   newFaultyWorld(t, 3, 0, "Future", "n2"),
	} {
		w.run(4 * time.Minute)
		w.wantUnhealthy(name, "")
		for _, n := range w.nodes {
			delete(w.faults, n.Name)
			w.run(2 * time.Second)
			w.wantUnhealthy(name+", while the nodes recover one by one", "")
		}
	}
	w := newFaultyWorld(t, 1, 1, liveness.UnreachableFromLeader, "n2")
	for range 10 {
		w.run(5 * time.Second)
		w.s.respondedLate(w.now)
	}
	w.wantUnhealthy("a slow leader", "")
}
