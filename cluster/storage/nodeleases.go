package storage

import (
	"strconv"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

const (
	leases = "leases.coordination.k8s.io"
	// leaseRenewal is how often a node's Lease appears to be renewed; it is the kubelet's interval.
	leaseRenewal = 10 * time.Second
)

// withRenewal returns o, the object of r. If that is a node's current Lease, it returns a copy with
// the renewTime that the node's heartbeats justify, which is never stored.
func (s *Store) withRenewal(r *journal.Record, o api.Object) api.Object {
	lease, ok := o.(*coordinationv1.Lease)
	if !ok {
		return o
	}
	node := s.leaseHolder(r)
	if node == nil {
		return o
	}
	renewed, _ := lastRenewal(node, time.Now())
	stored := lease.Spec.RenewTime
	storedIsCurrent := stored != nil && !renewed.After(stored.Time) && !wallclock.IsFuture(stored.Time, time.Now())
	if renewed.IsZero() || storedIsCurrent {
		return o
	}
	lease = lease.DeepCopy()
	lease.Spec.RenewTime = &metav1.MicroTime{Time: renewed}
	return lease
}

// leaseHolder returns the Node whose Lease r is. It returns nil for any other Lease, and for a
// past version.
func (s *Store) leaseHolder(r *journal.Record) *corev1.Node {
	if r.Key.Namespace != corev1.NamespaceNodeLease {
		return nil
	}
	if current, _ := s.hub.Get(r.Key); current != r {
		return nil
	}
	return journal.GetOrSkip[*corev1.Node](s.hub, "", r.Key.Name) // a damaged Node renews nothing
}

// lastRenewal returns when node last renewed its Lease, and whether it still does. The leader sets
// the Ready condition to Unknown when the heartbeats stop.
func lastRenewal(node *corev1.Node, now time.Time) (at time.Time, renewing bool) {
	switch c := nodecondition.Ready(node); {
	case c.Status == corev1.ConditionUnknown:
		return c.LastTransitionTime.Truncate(leaseRenewal), false
	case c.Type != "": // the node has a Ready condition
		return now.Truncate(leaseRenewal), true
	}
	return time.Time{}, false
}

// renewals ticks when the nodes' Leases are renewed. It is nil if the watch cannot include any.
func (w *watcher) renewals() <-chan time.Time {
	watchesLeases := w.storage.kind.GroupResource().String() == leases
	coversNamespace := w.namespace == "" || w.namespace == corev1.NamespaceNodeLease
	if !watchesLeases || !coversNamespace {
		return nil
	}
	return time.Tick(leaseRenewal)
}

// sendRenewals sends the Leases of the reachable nodes. The events carry seq, the version that the
// watch has reached, so that a client resumes from there. It returns false if the watch is over.
func (w *watcher) sendRenewals(seq uint64) bool {
	state, err := w.storage.store.State(w.ctx)
	if err != nil {
		return true // without a leader, no heartbeats are tracked
	}
	for _, r := range w.storage.candidateRecords(state, corev1.NamespaceNodeLease, w.name, w.predicate) {
		node := w.storage.store.leaseHolder(r)
		if node == nil || r.Seq > seq {
			continue
		}
		if _, renewing := lastRenewal(node, time.Now()); !renewing {
			continue
		}
		lease, selected, err := w.storage.decodeAndMatch(r, &w.predicate)
		if err != nil || !selected {
			continue
		}
		lease.(metav1.Object).SetResourceVersion(strconv.FormatUint(seq, 10))
		if !w.send(watch.Event{Type: watch.Modified, Object: lease}) {
			return false
		}
	}
	return true
}
