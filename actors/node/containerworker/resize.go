package containerworker

import (
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	resizeRetryMin = 5 * time.Second // exponential backoff after a failed resize
	resizeRetryMax = 2 * time.Minute
)

// resizing tracks the in-place resize of a running container.
type resizing struct {
	actual    pod.Grant // the requests and limits that the container has now
	busy      bool      // an update is in flight
	failures  int       // consecutive
	lastError string    // of the last update
}

// loadActualResources reads the existing container's actual resources.
func (s *state) loadActualResources(old *corev1.ContainerStatus) {
	g, ok := pod.ParseGrant(s.observed.Grant)
	if !ok { // created by an older agent
		c := *s.spec
		if old != nil && old.Resources != nil && old.ContainerID == pod.FullID(s.observed.ID) {
			c.Resources = *old.Resources
		}
		g = pod.GrantOf(s.pod, &c)
	}
	s.resizing = resizing{actual: g}
}

// resize applies the pod's current resources to a running container, once the pod's cgroup allows for them.
func (s *state) resize(now time.Time) []effect {
	steady := s.spec != nil && s.phase == running && s.termination.goal == keepRunning
	inSandbox := s.sandbox.enteredSeq != 0
	if !steady || !inSandbox || s.resizing.busy {
		return nil
	}
	want := pod.GrantOf(s.pod, s.spec)
	switch {
	case want.Equal(s.resizing.actual):
		return nil
	case s.resizing.actual.Restarts(s.spec, want):
		return s.stopForRestart(restartWithNewSpec, pod.Grace(s.pod), now, fmt.Sprintf("Container %s resize requires restart", s.spec.Name))
	}
	s.resizing.busy = true
	return []effect{updateResources{s.id(), pod.ContainerResources(s.pod, s.spec, s.machine), want}}
}

// resized handles the result of an update.
func (s *state) resized(m resized, now time.Time) []effect {
	if s.spec == nil || m.id != s.id() || !s.resizing.busy {
		return nil
	}
	s.resizing.busy = false
	if errors.Is(m.err, container.ErrNotReady) || errors.Is(m.err, container.ErrNotFound) {
		return []effect{inspect{s.id()}} // the container may have exited
	}
	if m.err != nil {
		s.resizing.lastError = m.err.Error()
		s.resizing.failures++
		return []effect{reportStatus{}, startTimer{backoff.Delay(s.resizing.failures, resizeRetryMin, resizeRetryMax), resizeDue{}}}
	}
	s.resizing.actual = m.grant
	s.resizing.failures = 0
	s.resizing.lastError = ""
	return append([]effect{reportStatus{}}, s.resize(now)...) // its pod may have changed again
}

// setResources fills in the status's resources: the actual ones of a running container, and otherwise the desired
// ones.
func (s *state) setResources(status *corev1.ContainerStatus) {
	status.AllocatedResources = s.spec.Resources.Requests.DeepCopy()
	status.Resources = s.spec.Resources.DeepCopy()
	if s.phase.isRunning() && !pod.GrantOf(s.pod, s.spec).Equal(s.resizing.actual) {
		status.Resources = s.resizing.actual.In(s.spec.Resources)
	}
}

// The effect that changes a container's cgroup limits, its result, and the retry timer.
type (
	updateResources struct {
		id        string
		resources container.Resources
		grant     pod.Grant
	}
	resized struct {
		id    string
		grant pod.Grant
		err   error
	}
	resizeDue struct{}
)

func (updateResources) effect() {}
