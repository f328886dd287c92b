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

// desired takes the pod as the registry has it.
func (s *state) desired(m pod.Desired, now time.Time) []effect {
	if s.phase == idle || s.gone {
		return nil
	}
	before, sources := s.pod, s.sources
	if m.Gone {
		s.pod, s.gone = cmp.Or(m.Pod, s.pod), true
	} else {
		s.pod, s.sources = m.Pod, m.Sources
		s.judged(before)
	}
	if s.deleted() {
		return s.depart(now)
	}
	todo := s.regrant(before, m.Pending)
	todo = append(todo, s.limit()...)
	pushed := !s.sources.Equal(sources) || !maps.Equal(before.Labels, s.pod.Labels) || !maps.Equal(before.Annotations, s.pod.Annotations)
	if s.phase < finishing && (pushed || !equality.Semantic.DeepEqual(before.Spec, s.pod.Spec)) {
		if s.resize.held = s.resize.busy; !s.resize.held {
			todo = append(todo, s.tellAll(pod.Revise{Pod: s.pod, Sources: s.sources})...)
		}
		todo = append(todo, s.join()...)
		todo = append(todo, s.watch(now)...)
	}
	if s.phase < finishing && pushed && (pod.Follows(s.pod) || len(s.volumes.wrong) > 0) {
		todo = append(todo, s.remount()...)
	}
	todo = append(todo, s.resized()...) // there may be nothing to set, and then nobody answers
	todo = append(todo, s.publish(now)...)
	if s.pod.Spec.HostNetwork { // the probes follow the node's address
		todo = append(todo, s.examine()...)
	}
	return todo
}

// judged handles a status that this worker did not write. A pod that was evicted, or failed with
// its node, is stopped and no longer reported. A pod that was marked not ready while its node was
// unreachable is reported again.
func (s *state) judged(before *corev1.Pod) {
	_, ready := podutil.GetPodCondition(&s.pod.Status, corev1.PodReady)
	switch {
	case pod.FailedEarly(s.pod) && !terminal(before.Status.Phase):
		s.gone = true
	case ready != nil && ready.Status == corev1.ConditionFalse && ready.Reason == api.ReasonNodeSilent:
		// Copying the condition into the last reported status makes publish report again. Do that even
		// if the previous pod had the same condition: the feed can skip this worker's report in between.
		s.old = s.old.DeepCopy() // a report that is still being written shares it
		s.old.Conditions = append(slices.DeleteFunc(s.old.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady }), *ready)
	}
}
