package pods

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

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
func (s *state) suspended(uid types.UID) []effect {
	e := s.entries[uid]
	if e == nil {
		return nil
	}
	e.suspended = true
	e.staleList = s.listing.running
	return s.relist()
}

// listening reports whether the worker that got the last Keep still handles messages. Those for a suspended
// worker would reach its next instance.
func (e *entry) listening() bool { return e.phase == initialized && !e.suspended }

// recheckSuspended lists the containers if the pod's worker is suspended.
func (s *state) recheckSuspended(uid types.UID) []effect {
	if e := s.entries[uid]; e == nil || !e.suspended {
		return nil
	}
	return s.relist()
}

// correctReadiness marks the pod of a suspended worker as not ready if one of its ready containers no longer
// runs. Any other pod stays as it is: a failure of the agent must not take a healthy app out of its Service.
func (s *state) correctReadiness(m listed, now time.Time) (todo []effect) {
	if m.err != nil {
		return nil
	}
	for _, uid := range slices.Sorted(maps.Keys(s.entries)) {
		e := s.entries[uid]
		stale := e.staleList
		e.staleList = false
		if !e.suspended || stale || e.gone || api.Ended(e.pod.Status.Phase) {
			continue
		}
		if _, needsCorrection := withExitedUnready(uid, &e.pod.Status, m.containers, now); !needsCorrection {
			continue
		}
		// The last report can be newer than the stored status.
		e.status, _ = withExitedUnready(uid, cmp.Or(e.lastReport, &e.pod.Status), m.containers, now)
		e.reportNumber = max(e.reportNumber, 1) // 0 would mean that there is no status to write
		e.networks = cmp.Or(e.networks, e.pod.Annotations[netattach.StatusAnnotation])
		todo = append(todo, s.markDirty(uid)...)
	}
	return todo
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
			c.Reason, c.Message = "ContainersNotReady", fmt.Sprintf("containers exited while the pod's worker is suspended: %v", exited)
		}
	}
	return status, true
}
