package pods

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper/qos"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file admits in-place resizes of pods against the node's allocatable resources.

// allocate gives a new or changed pod its requested resources. While a resize does not fit, the pod keeps those
// in previous.
func (s *state) allocate(e *entry, previous *corev1.PodSpec) {
	wasPending := e.pendingResize
	e.allocated, e.pendingResize = e.pod, nil
	delete(s.pendingResizes, e.pod.UID)
	unresized := pod.WithResources(e.pod, previous)
	if unresized == e.pod || !e.usesResources() { // the same pointer means that the resources are unchanged
		return
	}
	e.allocated = unresized
	e.pendingResize = s.checkResize(e)
	if e.pendingResize == nil {
		e.allocated = e.pod
		return
	}
	if wasPending != nil && wasPending.Generation == e.pendingResize.Generation && wasPending.Reason == e.pendingResize.Reason {
		e.pendingResize.Message = wasPending.Message // other pods' usage must not cause status updates
	}
	s.pendingResizes[e.pod.UID] = true
}

// checkResize returns why a pod's resize does not fit the node, or nil if it does.
func (s *state) checkResize(e *entry) *pod.Pending {
	if s.node == nil || !s.listedOnce {
		return &pod.Pending{Reason: corev1.PodReasonDeferred, Message: "The node has not determined its available resources yet", Generation: e.pod.Generation}
	}
	used := fit.New[types.UID]()
	for uid, other := range s.entries {
		if other != e && other.usesResources() {
			used.Add(uid, other.demand())
		}
	}
	current := e.demand()
	requested := fit.Of(&corev1.Pod{Spec: e.pod.Spec})
	for _, shortage := range used.Lacks(requested, s.node.Status.Allocatable) {
		switch {
		case shortage.Requested <= current.Requests[shortage.Name]: // the resize does not increase this resource
		case shortage.Requested > shortage.Capacity:
			return &pod.Pending{Reason: corev1.PodReasonInfeasible, Generation: e.pod.Generation, Message: fmt.Sprintf(
				"Node didn't have enough capacity: %s, requested: %d, capacity: %d", shortage.Name, shortage.Requested, shortage.Capacity)}
		default:
			return &pod.Pending{Reason: corev1.PodReasonDeferred, Generation: e.pod.Generation, Message: fmt.Sprintf(
				"Node didn't have enough resource: %s, requested: %d, used: %d, capacity: %d", shortage.Name, shortage.Requested, shortage.Used, shortage.Capacity)}
		}
	}
	return nil
}

// demand returns a pod's allocated resources, without any pending resize.
func (e *entry) demand() fit.Demand { return fit.Of(&corev1.Pod{Spec: e.allocated.Spec}) }

// retryResizes retries pending resizes in kubelet's order: by priority, Guaranteed pods first, then the oldest
// request.
func (w *workers) retryResizes(ctx actor.Context) {
	if len(w.pendingResizes) == 0 {
		return
	}
	var waiting []*entry
	for uid := range w.pendingResizes {
		if e := w.entries[uid]; e != nil {
			waiting = append(waiting, e)
		} else {
			delete(w.pendingResizes, uid)
		}
	}
	slices.SortFunc(waiting, func(a, b *entry) int {
		return cmp.Or(cmp.Compare(schedulingv1.PodPriority(b.pod), schedulingv1.PodPriority(a.pod)),
			cmp.Compare(qosRank(a), qosRank(b)), cmp.Compare(a.resizeSeq, b.resizeSeq), api.KeyOf(a.pod).Compare(api.KeyOf(b.pod)))
	})
	for _, e := range waiting {
		reason := e.pendingResize.Reason
		w.allocate(e, &e.allocated.Spec)
		if e.phase == initialized && (e.pendingResize == nil || e.pendingResize.Reason != reason) {
			w.children.Send(ctx, e.pod.UID, e.desired())
		}
	}
}

func qosRank(e *entry) int {
	if qos.GetPodQOS(e.pod) == corev1.PodQOSGuaranteed {
		return 0
	}
	return 1
}
