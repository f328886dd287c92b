// Package replicationcontrollers adapts package replicas to ReplicationControllers
// (https://kubernetes.io/docs/concepts/workloads/controllers/replicationcontroller/). Each
// ReplicationController has one actor, in the control loop of package reconcile.
package replicationcontrollers

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/replicas"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// kind tells package replicas how to read a ReplicationController (View) and how to set its status (Tell).
var kind = replicas.Kind{Resource: "replicationcontrollers", Component: "replication-controller", View: asReplicaSet, Tell: withStatus}

// New returns the Decider factory for the ReplicationController with the given key.
func New(hub *journal.Hub, key api.Key) func(mailbox.Work) reconcile.Decider {
	return replicas.New(kind, hub, key)
}

// Route maps a pod change to the affected ReplicationControllers.
func Route(hub *journal.Hub) func(journal.Changed) []api.Key { return replicas.Route(kind, hub) }

// asReplicaSet converts a ReplicationController to a ReplicaSet.
func asReplicaSet(o api.Object) *appsv1.ReplicaSet {
	rc, ok := o.(*corev1.ReplicationController)
	if !ok {
		return nil
	}
	rs := &appsv1.ReplicaSet{ObjectMeta: rc.ObjectMeta, Spec: appsv1.ReplicaSetSpec{
		Replicas: rc.Spec.Replicas, MinReadySeconds: rc.Spec.MinReadySeconds,
		Selector: metav1.SetAsLabelSelector(rc.Spec.Selector), Template: *rc.Spec.Template,
	}}
	for _, c := range rc.Status.Conditions {
		rs.Status.Conditions = append(rs.Status.Conditions, appsv1.ReplicaSetCondition{
			Type: appsv1.ReplicaSetConditionType(c.Type), Status: c.Status, LastTransitionTime: c.LastTransitionTime, Reason: c.Reason, Message: c.Message,
		})
	}
	return rs
}

// withStatus returns a copy of o with status, minus the fields that a ReplicationController lacks.
func withStatus(o api.Object, status appsv1.ReplicaSetStatus) api.Object {
	rc := o.(*corev1.ReplicationController).DeepCopy()
	rc.Status = corev1.ReplicationControllerStatus{
		Replicas: status.Replicas, FullyLabeledReplicas: status.FullyLabeledReplicas, ReadyReplicas: status.ReadyReplicas,
		AvailableReplicas: status.AvailableReplicas, ObservedGeneration: status.ObservedGeneration,
	}
	for _, c := range status.Conditions {
		rc.Status.Conditions = append(rc.Status.Conditions, corev1.ReplicationControllerCondition{
			Type: corev1.ReplicationControllerConditionType(c.Type), Status: c.Status, LastTransitionTime: c.LastTransitionTime, Reason: c.Reason, Message: c.Message,
		})
	}
	return rc
}
