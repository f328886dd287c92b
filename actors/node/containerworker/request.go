package containerworker

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/podrestart"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file carries out a restart that a user has requested. The request names the attempt to start, so it takes
// effect once. The container stops as for a changed spec, which an agent of an earlier release can resume.

// request returns the latest request for this container, which may be long complete.
func (s *state) request() podrestart.Request {
	return podrestart.RecordOf(s.pod).Containers[s.spec.Name]
}

// restartRequested reports whether the current attempt must give way to the next.
func (s *state) restartRequested() bool {
	return int64(s.request().RestartCount) == int64(s.attempt)+1
}

// stopsOnRequest reports whether the container is stopping for a requested restart or stop.
func (s *state) stopsOnRequest() bool {
	return s.termination.goal == restartWithNewSpec && (s.restartRequested() || s.stopRequested())
}

// stopOnRequest stops the running container. The report makes it unready, so that its preStop hook can wait for
// Services to stop using the pod.
func (s *state) stopOnRequest(now time.Time) []effect {
	s.termination.requestedAt = now
	message := fmt.Sprintf("Stopping container %s for a requested restart", s.spec.Name)
	if s.stopRequested() {
		message = fmt.Sprintf("Stopping container %s on request", s.spec.Name)
	}
	return append([]effect{reportStatus{}}, s.stopForRestart(restartWithNewSpec, pod.Grace(s.pod), now, message)...)
}

// exitedBefore reports whether the container is known to have exited before t.
func (s *state) exitedBefore(t time.Time) bool {
	finished := s.observed.FinishedAt
	return !finished.IsZero() && finished.Before(t)
}

// startOnRequest starts the next attempt without a back-off. The exit appears only as the last state, so that no
// client takes the container for finished.
func (s *state) startOnRequest() []effect {
	s.restarts.streak = 0
	s.markWaiting(pod.ReasonCreating, "")
	return append([]effect{s.requestEvent()}, s.restart()...)
}

// endBackOff handles a new request for a container that is not running.
func (s *state) endBackOff() []effect {
	switch {
	case s.phase == backingOff && s.restartRequested():
		return s.startOnRequest()
	case s.phase == waiting && s.images.phase != requested: // a pull or the creation has failed
		return append([]effect{s.requestEvent()}, s.retry(s.epoch)...)
	}
	return nil
}

func (s *state) requestEvent() effect {
	return containerEvent{corev1.EventTypeNormal, "RestartRequested", fmt.Sprintf("Restarting container %s on request", s.spec.Name)}
}
