package pods

import (
	"slices"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// noticeShim records whether a listing shows the pod's shim as unresponsive, with an Event when that begins.
func (w *workers) noticeShim(ctx actor.Context, e *entry, found []container.Container) {
	unresponsive := slices.ContainsFunc(found, func(c container.Container) bool { return c.ShimUnresponsive })
	if unresponsive && !e.shimUnresponsive {
		w.recordWarning(ctx, e, "ShimUnresponsive", "The pod's shim does not respond. It is killed when a container has to restart or stop")
	}
	e.shimUnresponsive = unresponsive
}

func (w *workers) shimKilled(ctx actor.Context, e *entry) {
	w.recordWarning(ctx, e, "ShimKilled", "Killed the pod's shim, which did not respond. Its containers follow their restart policy")
}

func (w *workers) recordWarning(ctx actor.Context, e *entry, reason, message string) {
	w.recordEvent(ctx, pod.Note{Type: corev1.EventTypeWarning, Reason: reason, Message: message, Pod: e.pod, At: w.work.Now()})
}
