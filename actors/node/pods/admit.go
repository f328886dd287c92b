package pods

import (
	"cmp"
	"maps"
	"slices"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// skipsAdmission reports whether a pod has already started, or never will.
func skipsAdmission(p *corev1.Pod) bool {
	return p.Status.StartTime != nil || api.Ended(p.Status.Phase) || p.DeletionTimestamp != nil
}

// usesResources reports whether a pod counts against the node's resources. A pod that is gone from the API does
// not, because the scheduler has reassigned its share.
func (e *entry) usesResources() bool {
	return e.admissionDone && e.rejection == nil && !e.gone && !e.cleanedUp && !api.Ended(e.pod.Status.Phase)
}

// admit runs node admission for new pods, oldest first, regardless of what bound them. A pod that has run here
// stays admitted, even if the node has changed.
func (w *workers) admit(ctx actor.Context) {
	if !w.listedOnce || w.node == nil || len(w.node.Status.Allocatable) == 0 {
		return // the running pods or the allocatable resources are not known yet
	}
	var undecided []*entry
	for _, e := range w.entries {
		if !e.admissionDone {
			undecided = append(undecided, e)
		}
	}
	if len(undecided) == 0 {
		return
	}
	used := fit.New[types.UID]()
	for uid, e := range w.entries {
		if e.usesResources() {
			used.Add(uid, e.demand())
		}
	}
	slices.SortFunc(undecided, func(a, b *entry) int {
		return cmp.Or(a.pod.CreationTimestamp.Compare(b.pod.CreationTimestamp.Time), api.KeyOf(a.pod).Compare(api.KeyOf(b.pod)))
	})
	for _, e := range undecided {
		e.admissionDone = true
		if e.gone || skipsAdmission(e.pod) {
			continue
		}
		e.rejection = cmp.Or(w.confinement.Refuse(e.pod), fit.Refuse(e.pod, w.node, used))
		if e.rejection == nil {
			used.Add(e.pod.UID, fit.Of(e.pod))
			continue
		}
		w.recordEvent(ctx, pod.Note{
			Type: corev1.EventTypeWarning, Reason: e.rejection.Reason, Message: e.rejection.Message, Pod: e.pod, At: w.work.Now(),
		})
	}
}

// nodeChanged stores the Node, and admits the pods that were waiting for it.
func (w *workers) nodeChanged(ctx actor.Context, node *corev1.Node) {
	w.resendOnAddressChange(ctx, node)
	w.node = node
	// Collect the workers that wait for admission before admit marks them as decided.
	var waiting []*entry
	for _, uid := range slices.Sorted(maps.Keys(w.entries)) {
		if e := w.entries[uid]; e.awaitsKeep() && !e.admissionDone {
			waiting = append(waiting, e)
		}
	}
	w.admit(ctx)
	w.retryResizes(ctx)
	for _, e := range waiting {
		w.initWorker(ctx, e)
	}
}

// rejectedStatus returns the status of a pod that failed admission.
func (e *entry) rejectedStatus() *corev1.PodStatus {
	status := e.pod.Status.DeepCopy()
	status.Phase, status.Reason, status.Message = corev1.PodFailed, e.rejection.Reason, "Pod was rejected: "+e.rejection.Message
	status.ObservedGeneration = e.pod.Generation
	return status
}
