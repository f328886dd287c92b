// Package replicasets is the ReplicaSet controller
// (https://kubernetes.io/docs/concepts/workloads/controllers/replicaset/). The logic is in
// package replicas. Each ReplicaSet has one actor, in the control loop of package reconcile.
package replicasets

import (
	appsv1 "k8s.io/api/apps/v1"

	"github.com/troupe-sh/troupe/actors/control/replicas"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// kind tells package replicas how to read a ReplicaSet (View) and how to set its status (Tell).
var kind = replicas.Kind{Resource: "replicasets.apps", Component: "replicaset-controller", View: asReplicaSet, Tell: withStatus}

// New returns the Decider factory for the ReplicaSet with the given key.
func New(hub *journal.Hub, key api.Key) func(mailbox.Work) reconcile.Decider {
	return replicas.New(kind, hub, key)
}

// Route maps a pod change to the affected ReplicaSets.
func Route(hub *journal.Hub) func(journal.Changed) []api.Key { return replicas.Route(kind, hub) }

func asReplicaSet(o api.Object) *appsv1.ReplicaSet {
	rs, _ := o.(*appsv1.ReplicaSet)
	return rs
}

func withStatus(o api.Object, status appsv1.ReplicaSetStatus) api.Object {
	rs := *o.(*appsv1.ReplicaSet) // shallow copy: nested data is not modified
	rs.Status = status
	return &rs
}
