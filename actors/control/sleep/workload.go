package sleep

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// workload is a Deployment or StatefulSet with its related objects, read from one state.
type workload struct {
	api.Object
	hub         *journal.State
	replicas    int32
	rolledOut   bool // its status reports a finished rollout with all replicas available
	ordered     bool // its pods stop one at a time, the highest ordinal first
	replicaSets []*appsv1.ReplicaSet
	parents     []types.UID       // of its pods
	pods        []*corev1.Pod     // that have not ended
	services    []*corev1.Service // that select its pod template
}

func templateLabels(o api.Object) map[string]string {
	switch o := o.(type) {
	case *appsv1.Deployment:
		return o.Spec.Template.Labels
	case *appsv1.StatefulSet:
		return o.Spec.Template.Labels
	}
	return nil
}

// readWorkload returns nil if the object does not exist.
func readWorkload(hub *journal.State, key api.Key) *workload {
	w := &workload{Object: reconcile.Lookup(hub)(key), hub: hub}
	switch o := w.Object.(type) {
	case *appsv1.Deployment:
		n, s := *o.Spec.Replicas, o.Status
		w.replicas = n
		w.rolledOut = s.ObservedGeneration == o.Generation && s.Replicas == n && s.UpdatedReplicas == n && s.AvailableReplicas == n
		for _, set := range journal.MustIndex[*appsv1.ReplicaSet](hub, api.OwnedBy(o.UID)) {
			if !metav1.IsControlledBy(set, o) || set.Namespace != o.Namespace {
				continue
			}
			w.replicaSets = append(w.replicaSets, set)
			w.parents = append(w.parents, set.UID)
			w.rolledOut = w.rolledOut && set.Status.ObservedGeneration == set.Generation && set.Status.AvailableReplicas == *set.Spec.Replicas
		}
	case *appsv1.StatefulSet:
		n, s := *o.Spec.Replicas, o.Status
		w.replicas = n
		w.rolledOut = s.ObservedGeneration == o.Generation && s.Replicas == n && s.UpdatedReplicas == n && s.AvailableReplicas == n
		w.parents = []types.UID{o.UID}
		w.ordered = o.Spec.PodManagementPolicy != appsv1.ParallelPodManagement
	default:
		return nil
	}
	for _, parent := range w.parents {
		for _, pod := range journal.MustIndex[*corev1.Pod](hub, api.OwnedBy(parent)) {
			if !api.Ended(pod.Status.Phase) && w.controls(pod) {
				w.pods = append(w.pods, pod)
			}
		}
	}
	w.services = w.servicesSelecting(templateLabels(w.Object))
	return w
}

// enabled reports whether the user wants the workload to scale to zero.
func (w *workload) enabled() bool {
	return sleep.After(w) > 0 && w.wantsPods()
}

func (w *workload) wantsPods() bool { return w.replicas > 0 && w.GetDeletionTimestamp() == nil }

// allPodsReady reports whether the workload is rolled out and its pods are ready. The status alone does not
// show that, because it is frozen while the workload sleeps.
func (w *workload) allPodsReady() bool {
	ready, _, _ := reconcile.Unready(w.pods)
	return w.rolledOut && ready == int(w.replicas)
}

func (w *workload) controls(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	return owner != nil && pod.Namespace == w.GetNamespace() && slices.Contains(w.parents, owner.UID)
}

func (w *workload) servicesSelecting(labels map[string]string) (found []*corev1.Service) {
	for _, r := range w.hub.Selecting(w.GetNamespace(), labels) {
		if svc := journal.MustDecode[*corev1.Service](r); sleep.Selects(svc, labels) {
			found = append(found, svc)
		}
	}
	return found
}

// obstacle describes what in the workload's Services would lose traffic if it slept, or is empty.
func (w *workload) obstacle(multiNode bool) phrase.Text {
	if !slices.ContainsFunc(w.services, sleep.CanWake) {
		return phrase.Plain("no Service with a cluster IP selects its pods, so no connection could wake it: create one")
	}
	for _, svc := range w.services {
		if problem := w.serviceObstacle(svc, multiNode); !problem.Empty() {
			return phrase.Format("Service %s %s", phrase.Name(api.KeyOf(svc)), problem)
		}
	}
	for _, pod := range w.pods {
		for _, svc := range w.servicesSelecting(pod.Labels) {
			if sleep.CanWake(svc) && !slices.Contains(w.services, svc) {
				return phrase.Format("Service %s selects its pods by a label that the pod template lacks: select by the template's labels", phrase.Name(api.KeyOf(svc)))
			}
		}
	}
	return phrase.Text{}
}

func (w *workload) serviceObstacle(svc *corev1.Service, multiNode bool) phrase.Text {
	for _, r := range w.hub.Labelled(svc.Namespace, svc.Spec.Selector) {
		pod := journal.MustDecode[*corev1.Pod](r)
		if sleep.Selects(svc, pod.Labels) && !w.controls(pod) && !api.Ended(pod.Status.Phase) && pod.DeletionTimestamp == nil {
			return phrase.Format("also selects pod %s of another owner: give the workload a Service of its own", phrase.Name(api.KeyOf(pod)))
		}
	}
	if !sleep.CanWake(svc) {
		return phrase.Text{}
	}
	for _, port := range svc.Spec.Ports {
		if port.Protocol != corev1.ProtocolTCP {
			return phrase.Format("has the %s port %d, and only TCP connections can wake a workload: remove the port", port.Protocol, port.Port)
		}
	}
	local := svc.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal ||
		ptr.Deref(svc.Spec.InternalTrafficPolicy, "") == corev1.ServiceInternalTrafficPolicyLocal
	if local && multiNode {
		return phrase.Plain("has a Local traffic policy, and the pods could start on another node than the connection: set the policy to Cluster")
	}
	return phrase.Text{}
}

// awaitingEndpoints returns the Services that take part in scale to zero, as their [sleep.Marker] annotation
// shows, and whose EndpointSlices have no ready endpoint or still offer a deleted pod.
func (w *workload) awaitingEndpoints() (waiting []*corev1.Service) {
	for _, svc := range w.services {
		marked := sleep.MarkerOf(svc).Phase != "" && sleep.CanWake(svc)
		if marked && (!w.hasReadyEndpoint(svc) || w.listsStoppedPod(svc)) {
			waiting = append(waiting, svc)
		}
	}
	return waiting
}

func (w *workload) hasReadyEndpoint(svc *corev1.Service) bool {
	return slices.ContainsFunc(w.hub.Index(api.OwnedBy(svc.UID), endpointSlices), func(r *journal.Record) bool {
		return slices.ContainsFunc(journal.MustDecode[*discoveryv1.EndpointSlice](r).Endpoints, func(e discoveryv1.Endpoint) bool {
			return ptr.Deref(e.Conditions.Ready, true) && !ptr.Deref(e.Conditions.Terminating, false)
		})
	})
}

// listsStoppedPod reports whether a Service's EndpointSlices still offer a pod that was deleted.
func (w *workload) listsStoppedPod(svc *corev1.Service) bool {
	for _, r := range w.hub.Index(api.OwnedBy(svc.UID), endpointSlices) {
		for _, e := range journal.MustDecode[*discoveryv1.EndpointSlice](r).Endpoints {
			if e.TargetRef == nil || ptr.Deref(e.Conditions.Terminating, false) {
				continue
			}
			pod := journal.MustGet[*corev1.Pod](w.hub, svc.Namespace, e.TargetRef.Name)
			if pod == nil || pod.UID != e.TargetRef.UID || pod.DeletionTimestamp != nil {
				return true
			}
		}
	}
	return false
}
