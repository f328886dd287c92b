package containerworker

import (
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// start tracks the creation and start of the container.
type start struct {
	failures int    // consecutive failures to create it
	unset    bool   // its configuration cannot be built; an update of the pod or its sources may fix that
	made     string // the ID of the last container with a Created Event
	unsure   error  // the error of a start that may nevertheless have succeeded
	over     bool   // the exit event arrived before the result of the start

	hookInterrupted bool // the adopted container's postStart hook has to run again
}

// tryStart creates and starts the container if all preconditions hold.
func (s *state) try() []effect {
	if s.phase != waiting || s.sandbox.entered == 0 || !s.images.here() || s.ending.goal != keep || s.restarts.all {
		return nil
	}
	if s.sandbox.barred != nil { // the pod worker repeats pod.Enter when that changes
		s.explain("CreateContainerConfigError", s.sandbox.barred.Error())
		return []effect{note{corev1.EventTypeWarning, "Failed", fmt.Sprintf("Error: %v", s.sandbox.barred)}, report{}}
	}
	spec, err := pod.ContainerSpec(s.pod, s.spec, pod.Setting{
		Machine: s.machine, Addr: s.sandbox.addr, Addr6: s.sandbox.addr6, Sources: s.sources, Image: s.images.own, Mounts: s.sandbox.mounts,
	}, s.attempt)
	if err != nil {
		todo := s.unmade("CreateContainerConfigError", err)
		s.start.unset = true
		return todo
	}
	s.turned(making)
	s.start.over, s.start.unsure = false, nil
	return []effect{launch{spec}}
}

// createFailed backs off after a failure to create the container.
func (s *state) unmade(reason string, err error) []effect {
	s.start.failures++
	s.turned(waiting)
	s.explain(reason, err.Error())
	return []effect{
		note{corev1.EventTypeWarning, "Failed", fmt.Sprintf("Error: %v", err)},
		report{},
		wait{s.delay(s.start.failures), retry{s.turn}},
	}
}

// launched handles the result of createAndStart.
func (s *state) launched(m launched, now time.Time) []effect {
	if s.phase != making || m.id != s.id() {
		return nil
	}
	var todo []effect
	if m.created {
		todo = s.created()
	}
	if m.created && m.err != nil && !errors.Is(m.err, container.ErrInvalid) {
		// The response may have been lost, or the container may have exited already.
		s.turned(checking)
		s.start.unsure = m.err
		return append(todo, inspect{s.id()})
	}
	if m.err != nil {
		s.turned(waiting)
		if s.ending.goal != keep {
			return append(todo, s.quitted()...)
		}
	}
	switch {
	case m.err == nil:
		return append(todo, s.started(m.fact, now)...)
	case m.created:
		return append(todo, s.unstarted(m.err, now)...)
	case passing(m.err):
		return []effect{s.stall(retry{s.turn})}
	case errors.Is(m.err, container.ErrNotReady):
		return s.homeless()
	case errors.Is(m.err, container.ErrNotFound): // an image was removed meanwhile
		s.images.phase, s.images.mounted = lacking, nil
		return []effect{s.stall(retry{s.turn})}
	}
	return s.unmade("CreateContainerError", m.err)
}

// created records the Events for a new container, once, and keeps only the last two attempts.
func (s *state) created() []effect {
	if s.start.made == s.id() {
		return nil
	}
	s.start.made = s.id()
	var todo []effect
	if s.images.phase != pulled {
		todo = append(todo, note{corev1.EventTypeNormal, "Pulled", fmt.Sprintf("Container image %q already present on machine and can be accessed by the pod", s.spec.Image)})
	}
	todo = append(todo, note{corev1.EventTypeNormal, "Created", "Container created"})
	if s.attempt > 1 {
		todo = append(todo, s.cleaned(s.attempt-2))
	}
	return todo
}

func (s *state) cleaned(attempt uint32) effect {
	return clean{
		id:  pod.ContainerID(s.pod.UID, s.spec.Name, attempt),
		log: pod.LogPath(s.pod, s.spec.Name, s.machine, attempt),
	}
}

// startFailed ends an attempt whose container was created but cannot start.
func (s *state) unstarted(err error, now time.Time) []effect {
	own := s.images.own
	s.fact = container.Container{ID: s.id(), Attempt: s.attempt, Image: s.spec.Image, ImageID: own.ID, ImageRef: own.Ref(s.spec.Image)}
	s.outlive()
	s.identify()
	todo := []effect{note{corev1.EventTypeWarning, "Failed", fmt.Sprintf("Error: %v", err)}}
	first := &corev1.ContainerStateWaiting{Reason: "RunContainerError", Message: err.Error()}
	return append(todo, s.exited(pod.Unstarted(s.id(), now, err), now, first)...)
}

// started handles a container that has started, and may have exited already.
func (s *state) started(c container.Container, now time.Time) []effect {
	fresh := s.phase == making || s.start.unsure != nil // otherwise a previous instance started it
	s.start.unsure = nil
	var todo []effect
	if fresh {
		todo = append(todo, note{corev1.EventTypeNormal, "Started", "Container started"})
	}
	s.outlive()
	s.fact, s.watch.since, s.start.failures, s.stalls = c, now, 0, 0
	s.granted(nil)
	s.identify()
	s.turned(running)
	alive := !s.start.over && c.State == container.Running
	if fresh && alive && s.ending.goal == keep && s.hasPostStart() {
		return append(todo, s.postStart()...)
	}
	s.runs()
	if alive {
		todo = append(todo, report{})
	} else {
		s.unfit()
		todo = append(todo, inspect{s.id()})
	}
	if s.ending.goal == keep {
		return append(append(todo, s.changed(now)...), s.resize(now)...)
	}
	return append(todo, s.signal(now)...)
}
