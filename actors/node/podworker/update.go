package podworker

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// updatePod handles a change to the Pod or to its sources, the ConfigMaps and Secrets that it references. It does
// nothing before the worker's initial message (idle), or once the pod is gone: removed from the API, or marked
// Failed by another component. A gone pod is stopped like a deleted one, but its status is no longer reported.
func (s *state) updatePod(m pod.Desired, now time.Time) []effect {
	if s.phase == idle || s.gone {
		return nil
	}
	before, sources := s.pod, s.sources
	if m.Gone {
		s.pod = cmp.Or(m.Pod, s.pod)
		s.gone = true
	} else {
		s.pod, s.sources = m.Pod, m.Sources
		s.handleExternalStatus(before)
	}
	if s.deleted() {
		effects := s.handleDeletion(now)
		return append(effects, s.refreshCertificates(sources)...)
	}
	// Start an in-place resize if the resources have changed. m.Pending describes one that is deferred or
	// infeasible.
	effects := s.updateAllocation(before, m.Pending)
	effects = append(effects, s.syncPodCgroup()...)
	inputsChanged := !s.sources.Equal(sources) || !maps.Equal(before.Labels, s.pod.Labels) || !maps.Equal(before.Annotations, s.pod.Annotations)
	specChanged := !equality.Semantic.DeepEqual(before.Spec, s.pod.Spec)
	// The phases before finishing are those in which containers can still start.
	if s.phase < finishing && (inputsChanged || specChanged) {
		if inputsChanged && pod.Follows(s.pod) && s.volumes.written == nil {
			s.volumes.written = &sources
		}
		if specChanged || s.volumes.written == nil { // otherwise releaseSources sends the update
			effects = append(effects, s.reviseContainers()...)
		}
		effects = append(effects, s.addEphemeralContainers()...)
		effects = append(effects, s.armDeadline(now)...)
		// The files of a volume can depend on the inputs and on resources, and a new ephemeral container can need a
		// volume that was unused.
		if pod.Follows(s.pod) || len(pod.UsedVolumes(s.pod)) > len(pod.UsedVolumes(before)) {
			effects = append(effects, s.remount()...)
		}
	}
	effects = append(effects, s.refreshCertificates(sources)...)
	effects = append(effects, s.advanceResize()...) // a resize that changes no limit gets no reply that would complete it
	effects = append(effects, s.reportStatus(now)...)
	if s.pod.Spec.HostNetwork { // the probes follow the node's address
		effects = append(effects, s.syncProbes()...)
	}
	return effects
}

// handleExternalStatus handles a status that this worker did not write. A pod that was evicted, or failed
// with its node, is stopped and no longer reported. A pod that was marked not ready while its node was
// unreachable is reported again, and so is one whose status a restored snapshot has set back.
//
// reportStatus normally sends only a status that differs from lastStatus, the one that it sent last, so it would not
// correct another writer's change by itself.
func (s *state) handleExternalStatus(before *corev1.Pod) {
	_, ready := podutil.GetPodCondition(&s.pod.Status, corev1.PodReady)
	switch {
	case pod.FailedEarly(s.pod) && !api.Ended(before.Status.Phase):
		s.gone = true
	case ready != nil && ready.Status == corev1.ConditionFalse && ready.Reason == api.ReasonNodeSilent:
		// Copying the condition into lastStatus makes reportStatus report again. Do that even if the previous pod
		// had the same condition: the watch stream can skip this worker's report in between.
		s.lastStatus = s.lastStatus.DeepCopy() // a report that is still being written shares it
		others := slices.DeleteFunc(s.lastStatus.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady })
		s.lastStatus.Conditions = append(others, *ready)
	case s.lastStatus != nil && sameRuntimeState(&before.Status, s.lastStatus) && !sameRuntimeState(&s.pod.Status, s.lastStatus) && !api.Ended(s.pod.Status.Phase):
		// The latest report had arrived, so this status is not the echo of an earlier one: another writer, such as
		// a snapshot restore, has replaced it. reportStatus now sends the status even if it equals lastStatus.
		s.overwritten = true
	}
}

// sameRuntimeState compares the parts of two statuses that only the node knows.
func sameRuntimeState(a, b *corev1.PodStatus) bool {
	same := func(a, b corev1.ContainerStatus) bool {
		return a.ContainerID == b.ContainerID && a.RestartCount == b.RestartCount && a.Ready == b.Ready
	}
	return a.Phase == b.Phase && slices.Equal(a.PodIPs, b.PodIPs) && slices.Equal(a.HostIPs, b.HostIPs) &&
		slices.EqualFunc(a.ContainerStatuses, b.ContainerStatuses, same) && slices.EqualFunc(a.InitContainerStatuses, b.InitContainerStatuses, same)
}

// reviseContainers passes the pod and its sources to the container workers. While the pod's cgroup is being resized,
// they get them later, from sendDeferredUpdate.
func (s *state) reviseContainers() []effect {
	awaitsRetry := s.resize.updateDeferred && s.resize.backingOff
	s.resize.updateDeferred = true
	if s.resize.updatingCgroup || awaitsRetry {
		return nil
	}
	return s.sendDeferredUpdate()
}
