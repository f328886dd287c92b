package pods

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/netattach"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A pod's worker actor is suspended when it has exceeded its restart limit. Its containers keep running, so this
// file keeps the pod's readiness correct until the worker starts again and sends pod.Hello.

// suspended takes over a pod's readiness from its worker, until the worker's next Hello.
func (w *workers) suspended(ctx actor.Context, uid types.UID) {
	e := w.entries[uid]
	if e == nil {
		return
	}
	e.suspended = true
	e.staleList = w.relist.Running()
	w.relist.Request(ctx)
}

// listening reports whether the worker that got the last Keep still handles messages. Those for a suspended
// worker would reach its next instance.
func (e *entry) listening() bool { return e.phase == initialized && !e.suspended }

// recheckSuspended lists the containers if the pod's worker is suspended.
func (w *workers) recheckSuspended(ctx actor.Context, uid types.UID) {
	if e := w.entries[uid]; e != nil && e.suspended {
		w.relist.Request(ctx)
	}
}

// correctReadiness marks the pod of a suspended worker as not ready if one of its ready containers no longer
// runs. Any other pod stays as it is: a failure of the agent must not take a healthy app out of its Service.
func (w *workers) correctReadiness(ctx actor.Context, containers []container.Container) {
	now := w.work.Now()
	for _, uid := range slices.Sorted(maps.Keys(w.entries)) {
		e := w.entries[uid]
		listedWhileSuspended := e.suspended && !e.staleList
		finished := e.gone || api.Ended(e.pod.Status.Phase)
		if !listedWhileSuspended || finished {
			continue
		}
		if _, needsCorrection := withExitedUnready(uid, &e.pod.Status, containers, now); !needsCorrection {
			continue
		}
		// The last report can be newer than the stored status.
		e.status, _ = withExitedUnready(uid, cmp.Or(e.lastReport, &e.pod.Status), containers, now)
		e.reportNumber = max(e.reportNumber, 1) // 0 would mean that there is no status to write
		e.networks = cmp.Or(e.networks, e.pod.Annotations[netattach.StatusAnnotation])
		w.write(ctx, uid)
	}
}

// withExitedUnready returns a copy of old in which the containers that have exited are not ready, and neither
// is the pod. It leaves their states to the worker, which applies the restart policy.
func withExitedUnready(uid types.UID, old *corev1.PodStatus, actual []container.Container, now time.Time) (status *corev1.PodStatus, changed bool) {
	status = old.DeepCopy()
	var exited []string
	for _, statuses := range [][]corev1.ContainerStatus{status.InitContainerStatuses, status.ContainerStatuses} {
		for i, c := range statuses {
			id := pod.RuntimeID(uid, c.Name, c.ContainerID)
			runs := slices.ContainsFunc(actual, func(a container.Container) bool { return a.ID == id && a.State == container.Running })
			if c.Ready && c.State.Running != nil && !runs {
				statuses[i].Ready = false
				exited = append(exited, c.Name)
			}
		}
	}
	if len(exited) == 0 {
		return status, false
	}
	for i := range status.Conditions {
		c := &status.Conditions[i]
		if (c.Type == corev1.PodReady || c.Type == corev1.ContainersReady) && c.Status == corev1.ConditionTrue {
			c.Status = corev1.ConditionFalse
			c.LastTransitionTime = metav1.NewTime(now).Rfc3339Copy() // in whole seconds
			c.Reason, c.Message = "ContainersNotReady", fmt.Sprintf("containers exited while the pod worker is suspended: %v", exited)
		}
	}
	return status, true
}
