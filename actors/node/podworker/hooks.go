package podworker

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// hooksOf returns a container's lifecycle hooks.
func (s *state) hooksOf(name string) corev1.Lifecycle {
	return ptr.Deref(pod.PartOf(s.pod, name).Lifecycle, corev1.Lifecycle{})
}

// heldByPostStart reports whether a main container must wait for an earlier one. kubelet starts them one by one,
// each with its postStart hook, and service meshes use that to hold the app. Here two containers keep that order
// if either has such a hook, and otherwise start concurrently.
func (s *state) heldByPostStart(name string) bool {
	c := s.children[name]
	alreadyRuns := c.report != nil && c.report.Status.State.Running != nil
	if c.role != pod.Main || alreadyRuns {
		return false
	}
	hasHook := s.hooksOf(name).PostStart != nil
	for _, earlier := range s.containerNames[:slices.Index(s.containerNames, name)] {
		e := s.children[earlier]
		eitherHasHook := hasHook || s.hooksOf(earlier).PostStart != nil
		if e.role == pod.Main && e.isStarting() && eitherHasHook {
			return true
		}
	}
	return false
}

// isStarting reports whether c is about to start or is running its postStart hook. That ends with a failure, such as
// ErrImagePull, because kubelet then continues with the next container.
func (c *child) isStarting() bool {
	if c.report == nil {
		return true
	}
	state := c.report.Status.State
	if w := state.Waiting; w != nil {
		return w.Reason == pod.ReasonCreating || w.Reason == pod.ReasonInitializing
	}
	return state.Running == nil && !c.report.Over
}
