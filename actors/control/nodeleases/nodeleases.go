// Package nodeleases creates each node's Lease in kube-node-lease, for add-ons that read it. It is
// a Follower in the control loop of package reconcile.
//
// A Lease is written once, and the garbage collector deletes it with its Node. The API server
// derives its renewTime when it is read (cluster/storage), so heartbeats cause no writes.
package nodeleases

import (
	"maps"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	leases          = "leases.coordination.k8s.io"
	durationSeconds = 40  // the kubelet's
	batch           = 500 // changes in one commit
)

// Resources are those that the actor follows.
var Resources = []string{"nodes", "namespaces", leases}

var namespace = journal.Key[*corev1.Namespace]("", corev1.NamespaceNodeLease)

// New returns the actor's Decider.
func New(hub *journal.Hub) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub} }
}

type state struct {
	hub     *journal.Hub    // this node's replica of the cluster state
	pending map[string]bool // nodes that may lack a Lease
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() {
	s.pending = map[string]bool{}
	for _, r := range s.hub.List("nodes", "") {
		s.pending[r.Key.Name] = true
	}
}

// Changed implements [reconcile.Follower].
func (s *state) Changed(changes []journal.Changed) {
	for _, c := range changes {
		switch {
		case c.Old == nil && c.New.Key == namespace:
			s.Reset()
		case c.Old == nil && c.New.Key.Resource == "nodes":
			s.pending[c.New.Key.Name] = true
		case c.New == nil && c.Old.Key.Namespace == namespace.Name: // a Lease was deleted; it has its node's name
			s.pending[c.Old.Key.Name] = true
		}
	}
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) (d reconcile.Decision) {
	if len(s.pending) == 0 {
		return d
	}
	if reconcile.Closing(s.hub, namespace.Name) {
		return d
	}
	for _, name := range slices.Sorted(maps.Keys(s.pending)) {
		key := journal.Key[*coordinationv1.Lease](namespace.Name, name)
		node := journal.MustGet[*corev1.Node](s.hub, "", name)
		if node == nil || node.DeletionTimestamp != nil || journal.MustLookup[*coordinationv1.Lease](s.hub, key) != nil {
			delete(s.pending, name)
		} else if len(d.Changes) < batch {
			d.Changes = append(d.Changes, command.Change{Op: command.Create, Key: key, Object: newLease(node, now)})
		}
	}
	return d
}

func newLease(node api.Object, now time.Time) api.Object {
	name := node.GetName()
	return &coordinationv1.Lease{
		TypeMeta: metav1.TypeMeta{APIVersion: coordinationv1.SchemeGroupVersion.String(), Kind: "Lease"},
		ObjectMeta: metav1.ObjectMeta{
			Namespace: namespace.Name, Name: name,
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: name, UID: node.GetUID()}},
		},
		Spec: coordinationv1.LeaseSpec{
			HolderIdentity: &name, LeaseDurationSeconds: new(int32(durationSeconds)), RenewTime: &metav1.MicroTime{Time: now.Truncate(time.Second)},
		},
	}
}
