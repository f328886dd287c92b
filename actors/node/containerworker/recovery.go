package containerworker

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file recovers a container's state when its worker starts; see "Recovery" in doc.go.

// run initializes the worker from the existing containers and the last reported status.
func (s *state) run(m pod.Run, now time.Time) []effect {
	if s.phase != idle {
		return s.catchUp(m, now)
	}
	s.sources = m.Sources
	if !s.setSpec(m.Pod, m.Name) {
		return []effect{reportStatus{}} // the pod has no such container: nothing to do
	}
	// The pod's status has container IDs in their published form, which importStatus converts to the runtime's.
	m.Old = s.importStatus(m.Old)
	s.status = pod.ContainerStatus(s.pod, s.spec, m.Old)
	// Sort this container's attempts so that found[0] is the newest.
	found := slices.SortedFunc(slices.Values(m.Found), func(a, b container.Container) int { return cmp.Compare(b.Attempt, a.Attempt) })
	found = slices.DeleteFunc(found, func(c container.Container) bool {
		return c.ID != pod.ContainerID(s.pod.UID, s.spec.Name, c.Attempt)
	})
	noSuccessFound := len(found) == 0 || found[0].State != container.Exited || found[0].ExitCode != 0
	if m.Done && noSuccessFound { // m.Done: this init container is known to have succeeded
		return s.resumeCompleted(m.Old)
	}
	if len(found) == 0 || m.Old != nil && int64(found[0].Attempt) < int64(m.Old.RestartCount) {
		return s.resumeWithoutContainer(m.Old) // the last reported container has been removed
	}
	return s.adopt(found, m.Old, m.Checkpoint, now)
}

// catchUp handles a second pod.Run. The first was addressed to an instance that failed before reading it.
// Between the two, the pod worker has ignored reports and forwarded neither changes nor runtime events.
func (s *state) catchUp(m pod.Run, now time.Time) []effect {
	todo := s.revise(pod.Revise{Pod: m.Pod, Sources: m.Sources}, now)
	if s.phase.isRunning() {
		todo = append(todo, inspect{s.id()})
	}
	if s.phase != checking { // otherwise the status is not known yet
		todo = append(todo, reportStatus{})
	}
	return todo
}

// adopt takes over the newest of the existing containers. found is sorted newest first.
func (s *state) adopt(found []container.Container, old *corev1.ContainerStatus, saved pod.ContainerCheckpoint, now time.Time) []effect {
	s.observed, s.attempt = found[0], found[0].Attempt
	s.restarts.streak = int(s.attempt) // an estimate, which a checkpoint overrides
	s.restore(saved, now)
	if reportsInterruption(old, s.id()) { // the checkpoint can already be that of the next attempt
		s.termination.interrupted = true
	}
	var todo []effect
	if len(found) > 1 {
		previous := found[1]
		if previous.State == container.Exited && !isExitOf(s.status.LastTerminationState.Terminated, previous.ID) {
			s.status.LastTerminationState.Terminated = pod.Terminated(previous, "")
			todo = append(todo, readLastMessage{previous})
		}
	}
	s.loadActualResources(old)
	s.setIdentity()
	for _, c := range found {
		if c.Attempt+1 < s.attempt { // keep the last two attempts
			todo = append(todo, s.removeAttempt(c.Attempt))
		}
	}
	switch s.observed.State {
	case container.Running:
		return append(todo, s.adoptRunning(old, now)...)
	case container.Created:
		s.setPhase(waiting)
		todo = append(todo, reportStatus{})
		return append(todo, s.ensureImages()...)
	default:
		s.hold.reported = old != nil && dockercompat.IsContainerStopped(*old) && old.RestartCount == int32(s.attempt)
		s.setPhase(checking) // to read its termination message
		return append(todo, inspect{s.id()})
	}
}

// lastMessageRead is the result of readLastMessage.
type lastMessageRead struct{ id, message string }

// addLastMessage completes lastState with the termination message of an exit that no earlier worker has reported.
func (s *state) addLastMessage(m lastMessageRead) []effect {
	last := s.status.LastTerminationState.Terminated.DeepCopy() // a report may share it
	if m.message == "" || !isExitOf(last, m.id) {
		return nil
	}
	last.Message = m.message
	s.status.LastTerminationState.Terminated = last
	if s.phase == checking { // the first report is still to come
		return nil
	}
	return []effect{reportStatus{}}
}

// adoptRunning resumes the start or stop of a running container. An interrupted postStart hook waits
// for pod.Enter, which carries the pod's address and is not sent in a terminating pod.
func (s *state) adoptRunning(old *corev1.ContainerStatus, now time.Time) []effect {
	if s.start.hookInterrupted && !s.wasRunning(old) {
		s.setPhase(starting)
		s.markWaiting(pod.ReasonCreating, "")
	} else {
		s.setPhase(running)
		s.markRunning()
		s.restoreReadiness(old)
	}
	// The container may have exited since it was listed.
	todo := []effect{reportStatus{}, inspect{s.id()}}
	if s.termination.goal != keepRunning {
		return append(todo, s.signal(now)...)
	}
	return append(todo, s.restartIfChanged(now)...)
}

func isExitOf(t *corev1.ContainerStateTerminated, id string) bool {
	return t != nil && t.ContainerID == pod.FullID(id)
}

// resumeCompleted initializes the worker for an init container that has succeeded and was then removed.
func (s *state) resumeCompleted(old *corev1.ContainerStatus) []effect {
	if old != nil {
		s.status, s.attempt = *old.DeepCopy(), uint32(old.RestartCount)
	}
	if !completed(s.status.State.Terminated) {
		s.status.State = corev1.ContainerState{Terminated: pod.Completed()}
	}
	s.markNotStarted()
	return s.finish()
}

// resumeWithoutContainer initializes the worker when there is nothing to adopt: no container was created yet, or
// the last was removed. The back-off starts again, as after a reboot.
func (s *state) resumeWithoutContainer(old *corev1.ContainerStatus) []effect {
	if old != nil && old.ContainerID != "" {
		s.status.ContainerID, s.status.ImageID = old.ContainerID, old.ImageID
		s.attempt = uint32(old.RestartCount)
		t := old.State.Terminated
		if t == nil && old.State.Running != nil {
			t = pod.Lost("", old.State.Running.StartedAt.Time) // it vanished while running; the ID is set next
			t.ContainerID = old.ContainerID
		}
		if t != nil {
			// An init container that succeeded in the current sandbox goes to resumeCompleted. Any other success may
			// be from an earlier sandbox, so the container runs again despite its restart policy.
			completedInit := s.role == pod.Init && completed(t)
			if !pod.Restarts(s.pod, s.spec, t.ExitCode) && !completedInit {
				s.status.State = corev1.ContainerState{Terminated: t}
				return s.finish()
			}
			s.status.LastTerminationState.Terminated = t
		}
		s.attempt++
	}
	s.setPhase(waiting)
	return append([]effect{reportStatus{}}, s.ensureImages()...)
}
