package pods

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper/qos"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// allocate gives a new or changed pod its requested resources. While a resize does not fit, the pod keeps those in
// had.
func (s *state) allocate(e *entry, had *corev1.PodSpec) {
	was := e.pending
	e.allocated, e.pending = e.pod, nil
	delete(s.deferred, e.pod.UID)
	before := pod.WithResources(e.pod, had)
	if before == e.pod || !e.usesResources() {
		return
	}
	e.allocated = before
	if e.pending = s.checkResize(e); e.pending == nil {
		e.allocated = e.pod
		return
	}
	if was != nil && was.Generation == e.pending.Generation && was.Reason == e.pending.Reason {
		e.pending.Message = was.Message // other pods' usage must not cause status updates
	}
	s.deferred[e.pod.UID] = true
}

// checkResize returns why a pod's resize does not fit the node, or nil if it does.
func (s *state) checkResize(e *entry) *pod.Pending {
	if s.node == nil || !s.listing.done {
		return &pod.Pending{Reason: corev1.PodReasonDeferred, Message: "The node has not determined its available resources yet", Generation: e.pod.Generation}
	}
	used := fit.New[types.UID]()
	for uid, other := range s.entries {
		if other != e && other.usesResources() {
			used.Add(uid, other.demand())
		}
	}
	has, asks := e.demand(), fit.Of(&corev1.Pod{Spec: e.pod.Spec})
	for _, l := range used.Lacks(asks, s.node.Status.Allocatable) {
		switch {
		case l.Requested <= has.Requests[l.Name]:
		case l.Requested > l.Capacity:
			return &pod.Pending{Reason: corev1.PodReasonInfeasible, Generation: e.pod.Generation, Message: fmt.Sprintf(
				"Node didn't have enough capacity: %s, requested: %d, capacity: %d", l.Name, l.Requested, l.Capacity)}
		default:
			return &pod.Pending{Reason: corev1.PodReasonDeferred, Generation: e.pod.Generation, Message: fmt.Sprintf(
				"Node didn't have enough resource: %s, requested: %d, used: %d, capacity: %d", l.Name, l.Requested, l.Used, l.Capacity)}
		}
	}
	return nil
}

// demand returns a pod's allocated resources, without any pending resize.
func (e *entry) demand() fit.Demand { return fit.Of(&corev1.Pod{Spec: e.allocated.Spec}) }

// retryResizes retries pending resizes in kubelet's order: by priority, Guaranteed pods first, then the oldest
// request.
func (s *state) retryResizes() []effect {
	if len(s.deferred) == 0 {
		return nil
	}
	var waiting []*entry
	for uid := range s.deferred {
		if e := s.entries[uid]; e != nil {
			waiting = append(waiting, e)
		} else {
			delete(s.deferred, uid)
		}
	}
	slices.SortFunc(waiting, func(a, b *entry) int {
		return cmp.Or(cmp.Compare(schedulingv1.PodPriority(b.pod), schedulingv1.PodPriority(a.pod)),
			cmp.Compare(qosRank(a), qosRank(b)), cmp.Compare(a.resizeSeq, b.resizeSeq), api.KeyOf(a.pod).Compare(api.KeyOf(b.pod)))
	})
	var todo []effect
	for _, e := range waiting {
		reason := e.pending.Reason
		s.allocate(e, &e.allocated.Spec)
		if e.phase == initialized && (e.pending == nil || e.pending.Reason != reason) {
			todo = append(todo, send{e.pod.UID, e.desired()})
		}
	}
	return todo
}

func qosRank(e *entry) int {
	if qos.GetPodQOS(e.pod) == corev1.PodQOSGuaranteed {
		return 0
	}
	return 1
}
