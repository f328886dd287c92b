package rebalance

import (
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/control/replicas"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/rebalance"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

// safeToEvict is the annotation with which manifests protect a pod from the cluster autoscaler.
const safeToEvict = "cluster-autoscaler.kubernetes.io/safe-to-evict"

// policy returns the planner's rules for the active run. An automatic run is more cautious.
func (s *state) policy(now time.Time, maxMoves int) rebalance.Policy {
	maps.DeleteFunc(s.lastFailure, func(_ types.UID, at time.Time) bool { return now.Sub(at) >= autoBackoff })
	p := rebalance.Policy{MaxMoves: maxMoves}
	var settle time.Duration // how long a node or pod must have been ready
	if s.run.ID == "" {      // an automatic run
		p.Tolerance = autoTolerance
		settle = autoSettle
	}
	settled := func(since time.Time) bool {
		return settle == 0 || now.Sub(since) >= settle || wallclock.IsFuture(since, now)
	}
	p.Receives = func(node *corev1.Node) bool {
		return !node.Spec.Unschedulable && nodecondition.IsReady(node) && settled(nodecondition.Ready(node).LastTransitionTime.Time)
	}
	p.Pinned = func(pod *corev1.Pod) string {
		if reason := s.unmovableReason(pod); reason != "" {
			return reason
		}
		if since, _ := reconcile.ReadySince(pod); !settled(since) {
			return "started recently"
		}
		return ""
	}
	return p
}

// unmovableReason returns why rebalancing must leave pod on its node, or "".
func (s *state) unmovableReason(pod *corev1.Pod) string {
	owner := ownerOf(s.hub, pod)
	if reason := exclusionReason(pod, owner); reason != "" {
		return reason
	}
	onTrial := slices.ContainsFunc(s.trials, func(m *move) bool { return m.owner == owner.GetUID() })
	switch {
	case !isReady(pod) || !owner.steady || onTrial:
		return "its workload is not ready or is rolling out"
	case !s.lastFailure[owner.GetUID()].IsZero():
		return "a move of its workload failed"
	case !s.withinBudget(pod):
		return "its PodDisruptionBudget is not met"
	}
	return ""
}

// exclusionReason returns why a second copy of pod cannot or must not be started, or "". owner is from [ownerOf].
func exclusionReason(pod *corev1.Pod, owner *owner) string {
	ref := metav1.GetControllerOfNoCopy(pod)
	optedIn := pod.Annotations[rebalance.Annotation] == "true"
	switch {
	case ref == nil:
		return "no controller"
	case owner == nil:
		return "managed by a " + ref.Kind
	case pod.Annotations[rebalance.Annotation] == "false", pod.Annotations[safeToEvict] == "false" && !optedIn:
		return "opted out"
	case api.AtMostOnce(pod):
		return "runs at most once"
	case owner.template.Spec.NodeName != "" || pod.Spec.SchedulerName != corev1.DefaultSchedulerName:
		return "not placed by the default scheduler"
	case len(api.ClaimsOf(pod)) > 0, slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.HostPath != nil || v.ISCSI != nil }):
		return "uses a PVC or host storage"
	case len(pod.Spec.ResourceClaims) > 0:
		return "uses a ResourceClaim"
	case !optedIn && pod.Annotations[safeToEvict] != "true" && slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.EmptyDir != nil }):
		return "uses an emptyDir volume"
	case dockercompat.IsStopped(pod):
		return "is stopped"
	case !optedIn && dockercompat.HoldsData(pod.Annotations):
		return "keeps files or an image's VOLUME"
	case !owner.allowsSurge:
		return "its Deployment allows no extra pod"
	}
	return ""
}

// withinBudget reports whether the Eviction API will accept pod once its replacement is healthy.
func (s *state) withinBudget(pod *corev1.Pod) bool {
	matches := 0
	for _, stored := range s.hub.List(journal.Resource[*policyv1.PodDisruptionBudget](), pod.Namespace) {
		budget := journal.MustDecode[*policyv1.PodDisruptionBudget](stored)
		if !replicas.Selector(budget.Spec.Selector).Matches(labels.Set(pod.Labels)) {
			continue
		}
		matches++ // the Eviction API rejects a pod with more than one budget
		if matches > 1 || budget.Status.CurrentHealthy < budget.Status.DesiredHealthy {
			return false
		}
	}
	return true
}

// owner is the ReplicaSet or ReplicationController of a pod.
type owner struct {
	api.Object
	template    *corev1.PodTemplateSpec
	minReady    time.Duration
	steady      bool // it has its desired pods, and no rollout is in progress
	allowsSurge bool
	deployment  *appsv1.Deployment // nil unless one controls the ReplicaSet
}

// workload identifies the Deployment, or else the owner itself.
func (o *owner) workload() types.UID {
	if o.deployment != nil {
		return o.deployment.UID
	}
	return o.GetUID()
}

// ownerOf returns nil for a pod with any other controller.
func ownerOf(hub *journal.Hub, pod *corev1.Pod) *owner {
	switch o := controllerOf(hub, pod, "replicasets.apps", "replicationcontrollers").(type) {
	case *corev1.ReplicationController:
		return &owner{
			Object: o, template: o.Spec.Template, minReady: time.Duration(o.Spec.MinReadySeconds) * time.Second,
			steady: o.Status.ReadyReplicas == *o.Spec.Replicas, allowsSurge: true,
		}
	case *appsv1.ReplicaSet:
		set := &owner{
			Object: o, template: &o.Spec.Template, minReady: time.Duration(o.Spec.MinReadySeconds) * time.Second,
			steady: o.Status.ReadyReplicas == *o.Spec.Replicas, allowsSurge: true,
		}
		if d, ok := controllerOf(hub, o, "deployments.apps").(*appsv1.Deployment); ok {
			set.steady = set.steady && !isRollingOut(d)
			set.deployment = d
			set.allowsSurge = allowsSurge(d)
		}
		return set
	}
	return nil
}

// isRollingOut reports whether d may have pods of an earlier template.
func isRollingOut(d *appsv1.Deployment) bool {
	return d.Status.ObservedGeneration < d.Generation || d.Status.UpdatedReplicas != d.Status.Replicas
}

func allowsSurge(d *appsv1.Deployment) bool {
	if d.Spec.Strategy.RollingUpdate == nil {
		return false
	}
	surge, err := intstr.GetScaledValueFromIntOrPercent(d.Spec.Strategy.RollingUpdate.MaxSurge, int(*d.Spec.Replicas), true)
	return err == nil && surge > 0
}

// controllerOf returns the controller of o if it is of one of the resources and is not being deleted.
func controllerOf(hub *journal.Hub, o api.Object, resources ...string) api.Object {
	ref := metav1.GetControllerOfNoCopy(o)
	if ref == nil {
		return nil
	}
	for _, resource := range resources {
		if key, ok := replicas.OwnerKey(resource, o.GetNamespace(), ref); ok {
			if found := reconcile.Lookup(hub)(key); found != nil && found.GetUID() == ref.UID && found.GetDeletionTimestamp() == nil {
				return found
			}
		}
	}
	return nil
}
