package containerworker

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// start tracks the creation and start of the container.
type start struct {
	failures     int    // consecutive failures to create it
	lastErr      error  // of the last such failure
	configFailed bool   // its configuration cannot be built; an update of the pod or its sources may fix that
	createdID    string // the ID of the last container with a Created Event
	ambiguousErr error  // the error of a start that may nevertheless have succeeded
	exitedEarly  bool   // the exit event arrived before the result of the start

	hookInterrupted bool // the adopted container's postStart hook has to run again
	hookDelayed     bool // a hook waits for its retry, because the runtime did not respond
}

// tryStart creates and starts the container if all preconditions hold.
func (s *state) tryStart() []effect {
	heldBack := s.termination.goal != keepRunning || s.restarts.awaitsRestartAll
	inSandbox := s.sandbox.enteredSeq != 0
	if s.phase != waiting || !inSandbox || !s.images.allPresent() || heldBack {
		return nil
	}
	if s.stopRequested() {
		return s.holdStopped()
	}
	setting := pod.Setting{
		Machine: s.machine, Addr: s.sandbox.addr, Addr6: s.sandbox.addr6, Sources: s.sources, Image: s.images.own, Volumes: s.sandbox.volumes,
		CDI: s.sandbox.cdiDevices,
	}
	spec, err := pod.ContainerSpec(s.pod, s.spec, setting, s.attempt)
	if err != nil {
		return s.configFailed(err)
	}
	spec.Image = s.images.ownName // can have a digest that s.spec lacks; see ownImage
	s.setPhase(creating)
	s.start.exitedEarly, s.start.ambiguousErr = false, nil
	return []effect{launch{spec, s.pod, s.spec, setting}}
}

// configFailed backs off after an error that an update of the pod or its sources may fix sooner.
func (s *state) configFailed(err error) []effect {
	todo := s.createFailed("CreateContainerConfigError", err)
	s.start.configFailed = true // after createFailed, which clears it
	return todo
}

// createFailed backs off after a failure to create the container.
func (s *state) createFailed(reason string, err error) []effect {
	s.start.failures++
	s.start.lastErr = err
	s.setPhase(waiting)
	s.markWaiting(reason, err.Error())
	return []effect{
		containerEvent{corev1.EventTypeWarning, "Failed", fmt.Sprintf("Error: %v", err)},
		reportStatus{},
		startTimer{s.backoffDelay(s.start.failures), retry{s.epoch}},
	}
}

// launched handles the result of createAndStart.
func (s *state) launched(m launched, now time.Time) []effect {
	if s.phase != creating || m.id != s.id() {
		return nil
	}
	var todo []effect
	if m.created {
		todo = s.created()
	}
	if m.created && m.err != nil && !errors.Is(m.err, container.ErrInvalid) {
		// Only ErrInvalid, as for a command that does not exist, proves that the start has failed. After other errors, the
		// response may have been lost, or the container may have run and exited already.
		s.setPhase(checking)
		s.start.ambiguousErr = m.err
		return append(todo, inspect{s.id()})
	}
	if m.err != nil {
		s.setPhase(waiting)
		if s.termination.goal != keepRunning {
			return append(todo, s.terminateNotRunning()...)
		}
	}
	switch {
	case m.err == nil:
		return append(todo, s.started(m.observed, now)...)
	case m.mountFailed:
		s.start.failures = 0 // the delay must not grow, because no message announces a change in a volume
		return s.configFailed(m.err)
	case m.created:
		return append(todo, s.startFailed(m.err, now)...)
	case isTransient(m.err):
		return []effect{s.retryRuntime(retry{s.epoch})}
	case errors.Is(m.err, container.ErrNotReady):
		return s.sandboxLost()
	case errors.Is(m.err, container.ErrNotFound): // an image was removed meanwhile
		s.images.phase, s.images.mounted = missing, nil
		s.lastImage = lastImage{}
		return []effect{s.retryRuntime(retry{s.epoch})}
	}
	return s.createFailed("CreateContainerError", m.err)
}

// created records the Events for a new container, once, and keeps only the last two attempts.
func (s *state) created() []effect {
	if s.start.createdID == s.id() {
		return nil
	}
	s.start.createdID = s.id()
	var todo []effect
	if s.images.phase != pulled {
		todo = append(todo, containerEvent{corev1.EventTypeNormal, "Pulled", fmt.Sprintf("Container image %q already present on machine and can be accessed by the pod", s.spec.Image)})
	}
	todo = append(todo, s.unmountedVolumes()...) // "troupe compose up" expects them before Created
	todo = append(todo, containerEvent{corev1.EventTypeNormal, "Created", "Container created"})
	if s.attempt > 1 {
		todo = append(todo, s.removeAttempt(s.attempt-2))
	}
	return todo
}

// unmountedVolumes returns an Event for each VOLUME that a user of Docker would expect to outlast the pod.
func (s *state) unmountedVolumes() (events []effect) {
	if !dockercompat.KeepsVolumes(s.pod.Annotations, s.spec.Name) {
		return nil
	}
	const maxEvents = 16
	for _, at := range s.images.own.Volumes {
		mounted := slices.ContainsFunc(s.spec.VolumeMounts, func(m corev1.VolumeMount) bool { return path.Join("/", m.MountPath) == at })
		if !mounted && len(events) < maxEvents {
			events = append(events, containerEvent{corev1.EventTypeWarning, dockercompat.UnmountedVolumeReason, dockercompat.UnmountedVolumePrefix + at})
		}
	}
	return events
}

func (s *state) removeAttempt(attempt uint32) effect {
	return removeContainer{
		id:  pod.ContainerID(s.pod.UID, s.spec.Name, attempt),
		log: pod.LogPath(s.pod, s.spec.Name, s.machine, attempt),
	}
}

// startFailed ends an attempt whose container was created but cannot start.
func (s *state) startFailed(err error, now time.Time) []effect {
	own := s.images.own
	s.observed = container.Container{ID: s.id(), Attempt: s.attempt, Image: s.spec.Image, ImageID: own.ID, ImageRef: own.Ref(s.spec.Image)}
	s.saveLastTermination()
	s.setIdentity()
	todo := []effect{containerEvent{corev1.EventTypeWarning, "Failed", fmt.Sprintf("Error: %v", err)}}
	failure := &corev1.ContainerStateWaiting{Reason: "RunContainerError", Message: err.Error()}
	return append(todo, s.exited(pod.Unstarted(s.id(), now, err), now, failure)...)
}

// started handles a container that has started, and may have exited already.
func (s *state) started(c container.Container, now time.Time) []effect {
	fresh := s.phase == creating || s.start.ambiguousErr != nil // otherwise a previous instance started it
	s.start.ambiguousErr = nil
	var todo []effect
	if fresh {
		todo = append(todo, containerEvent{corev1.EventTypeNormal, "Started", "Container started"})
	}
	s.saveLastTermination()
	s.observed = c
	s.watch.startedAt = now
	s.start.failures = 0
	s.runtimeFailures = 0
	s.loadActualResources(nil)
	s.setIdentity()
	s.setPhase(running)
	alive := !s.start.exitedEarly && c.State == container.Running
	if fresh && alive && s.termination.goal == keepRunning && s.hasPostStart() {
		return append(todo, s.postStart()...)
	}
	s.markRunning()
	if alive {
		todo = append(todo, reportStatus{})
	} else {
		s.markNotStarted()
		todo = append(todo, inspect{s.id()})
	}
	if s.termination.goal == keepRunning {
		todo = append(todo, s.restartIfChanged(now)...)
		return append(todo, s.resize(now)...)
	}
	return append(todo, s.signal(now)...) // a stop was requested during the start
}
