package containerworker

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// setSpec stores the pod and the container's spec. It returns false if the pod has no such container.
func (s *state) setSpec(p *corev1.Pod, name string) bool {
	s.pod = p
	part := pod.PartOf(p, name)
	if part.Container == nil {
		return false
	}
	s.spec, s.role = part.Container, part.Role
	return true
}

// revise handles a pod update. A container whose spec has changed restarts regardless of the restart policy.
// Referenced objects take effect when a container is created.
func (s *state) revise(m pod.Revise, now time.Time) []effect {
	if s.phase == idle || s.spec == nil {
		return nil
	}
	s.sources = m.Sources
	oldRequest := s.request()
	oldImage := s.spec.Image
	oldResources := pod.GrantOf(s.pod, s.spec)
	if !s.setSpec(m.Pod, s.spec.Name) {
		return nil
	}
	imageChanged := s.spec.Image != oldImage
	if s.phase == stoppedInPlace {
		return s.reviseStopped(imageChanged)
	}
	if s.stopRequested() && (s.phase == waiting || s.phase == backingOff) {
		return s.holdStopped()
	}
	if s.status.Resources != nil && !oldResources.Equal(pod.GrantOf(s.pod, s.spec)) { // resized; the status shows the allocation
		s.restarts.streak = 0 // the new resources may end a crash loop
		if s.phase == backingOff {
			return s.restart()
		}
		return append([]effect{reportStatus{}}, s.applySpec(imageChanged, now)...)
	}
	if s.request() != oldRequest && !imageChanged && !s.phase.mayBeRunning() {
		return s.endBackOff()
	}
	return s.applySpec(imageChanged, now)
}

// applySpec acts on an updated spec.
func (s *state) applySpec(imageChanged bool, now time.Time) []effect {
	if imageChanged && !s.phase.mayBeRunning() && s.phase != ended {
		return s.replaceImage()
	}
	if s.start.configFailed {
		// The container waits with CreateContainerConfigError, which the updated pod or its sources may fix.
		return s.tryStart()
	}
	return append(s.restartIfChanged(now), s.resize(now)...)
}

// replaceImage switches a container that is not running to a new image.
func (s *state) replaceImage() []effect {
	if s.phase == backingOff {
		// During a back-off, s.attempt is still the number of the container that exited.
		s.attempt++
		s.restarts.streak = 0 // the new image does not inherit the back-off
	}
	s.images.phase = missing
	s.images.failures = 0
	s.start.failures = 0
	s.setPhase(waiting)
	return s.ensureImages()
}

// restartIfChanged stops a running container that no longer matches its spec, or whose restart or stop was requested.
func (s *state) restartIfChanged(now time.Time) []effect {
	if !s.phase.isRunning() || s.termination.goal != keepRunning {
		return nil
	}
	if s.restartRequested() || s.stopRequested() {
		return s.stopOnRequest(now)
	}
	specChanged := s.observed.Hash != "" && s.observed.Hash != pod.Hash(s.spec)
	if !specChanged || s.role == pod.Init {
		return nil
	}
	why := fmt.Sprintf("Container %s definition changed, will be restarted", s.spec.Name)
	if s.role == pod.Sidecar {
		why = fmt.Sprintf("Init container %s definition changed", s.spec.Name)
	}
	return s.stopForRestart(restartWithNewSpec, pod.Grace(s.pod), now, why)
}
