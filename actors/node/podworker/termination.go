package podworker

import (
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// withdrawTimeout limits how long a terminating pod waits to be removed from the Service rules, because
// updating them can fail.
const withdrawTimeout = 2 * time.Second

// terminationPhase is the step within the phase stopping.
type terminationPhase uint8

const (
	notTerminating     terminationPhase = iota
	loadingCheckpoint                   // reading the progress made before an agent restart
	withdrawing                         // waiting for the pod's removal from the Service rules
	draining                            // the ingress proxies are finishing their requests to the pod
	stoppingContainers                  // in the order of stopEligible
)

func (p terminationPhase) String() string {
	return [...]string{"not terminating", "loading checkpoint", "withdrawing", "draining", "terminating containers"}[p]
}

// termination tracks the graceful termination of the pod's containers.
type termination struct {
	phase  terminationPhase
	killAt time.Time // the end of the grace period; set from draining on
}

// advance moves to the next phase if the containers' reports allow it.
func (s *state) advance(now time.Time) []effect {
	switch s.phase {
	case preparing, active, recreating:
		switch {
		case s.completed() && !s.mayBeRunning():
			return s.finish(now)
		case s.completed():
			return s.beginTermination() // sidecars or ephemeral containers may still run
		// Every container has stopped in response to the latest pod.Leave.
		case s.phase == recreating && s.allReports(func(r *pod.ContainerReport) bool { return r.Left == s.sandbox.generation }):
			return s.sandboxVacated()
		}
	case stopping:
		switch {
		case s.termination.phase != stoppingContainers:
			return nil
		case !s.allReports(func(r *pod.ContainerReport) bool { return r.Stopped }):
			return append(s.stopEligible(now), s.saveCheckpoint(now)...)
		case s.sandbox.phase == creating, s.suspended():
			// sandboxCreated calls advance again. A suspended pod was stopped for a host shutdown and runs again
			// after the next boot, so it stays in this phase.
			return nil
		case s.deleted():
			return s.remove(now)
		}
		// The Pod object remains, so finish has its final status stored before the containers are removed.
		return s.finish(now)
	}
	return nil
}

// beginTermination enters the phase stopping. It first loads the checkpoint, because termination may have
// begun before an agent restart.
func (s *state) beginTermination() []effect {
	s.setPhase(stopping)
	s.termination.phase = loadingCheckpoint
	return []effect{readCheckpoint{}}
}

// handleDeletion starts or continues terminating a deleted pod. The grace period can only get shorter.
func (s *state) handleDeletion(now time.Time) []effect {
	switch s.phase {
	case finishing:
		return s.remove(now)
	case removing:
		return s.continueRemoval(now)
	case cleanedUp:
		s.setPhase(removing)
		return s.continueRemoval(now)
	}
	if s.phase == stopping && s.termination.phase == loadingCheckpoint {
		return nil // checkpointLoaded continues
	}
	graceful := s.requestedGrace() > 0
	if s.phase != stopping {
		s.setPhase(stopping)
	}
	if s.termination.phase < draining && graceful {
		return s.withdraw()
	}
	killAt := now.Add(s.grace())
	if s.termination.phase >= draining && !killAt.Before(s.termination.killAt) {
		return s.advance(now) // keep the earlier deadline
	}
	if s.termination.phase == draining && graceful {
		return s.drain(killAt, now)
	}
	return s.stopContainers(killAt, now)
}

// withdraw removes the pod from the Service rules before any container is stopped, so that no connection is
// routed to a closed port. The grace period starts afterwards.
func (s *state) withdraw() []effect {
	if s.termination.phase == withdrawing {
		return nil // already requested
	}
	s.termination.phase = withdrawing
	effects := []effect{withdraw{}, wait{withdrawTimeout, withdrawTimedOut{}}}
	return append(effects, s.syncProbes()...)
}

// withdrawn starts the grace period once the Service rules are updated or withdrawTimeout has passed.
func (s *state) withdrawn(now time.Time) []effect {
	if s.phase != stopping || s.termination.phase != withdrawing {
		return nil
	}
	return s.drain(now.Add(s.grace()), now)
}

// requestedGrace is the grace period of the pod's deletion, or else of its spec. There is none for
// an at-most-once pod whose replacement may already run, for a pod that is evicted because it uses too much, or for a
// pod whose devices another pod may already wait for. Without one, the stop signal waits neither for Services nor for a preStop hook.
func (s *state) requestedGrace() time.Duration {
	mayHaveSuccessor := api.AtMostOnce(s.pod) || len(s.pod.Spec.ResourceClaims) > 0
	switch {
	case s.gone && (mayHaveSuccessor || s.pod.Status.Reason == api.ReasonEvicted):
		return 0
	case s.pod.DeletionGracePeriodSeconds != nil:
		return time.Duration(*s.pod.DeletionGracePeriodSeconds) * time.Second
	}
	return pod.Grace(s.pod)
}

// grace is how long the pod's containers have to exit. It can be zero, which kills them without a stop signal,
// only for an at-most-once pod: one that must never run at the same time as its replacement.
func (s *state) grace() time.Duration {
	if api.AtMostOnce(s.pod) {
		return s.requestedGrace()
	}
	return max(s.requestedGrace(), pod.MinGrace)
}

// stopContainers starts stopping the containers, with killAt as their deadline.
func (s *state) stopContainers(killAt, now time.Time) []effect {
	killAt = s.shutdown.limit(killAt, now)
	s.termination.phase, s.termination.killAt = stoppingContainers, killAt
	effects := s.stopEligible(now)
	hasSidecar := slices.ContainsFunc(s.containerNames, func(name string) bool { return s.children[name].role == pod.Sidecar })
	if left := killAt.Sub(now); left > 0 && hasSidecar {
		effects = append(effects, wait{left, gracePeriodExpired{killAt}})
	}
	effects = append(effects, s.syncProbes()...)
	return append(effects, s.advance(now)...)
}

// graceOver stops the sidecars that are still waiting for other containers when the grace period expires.
func (s *state) graceOver(at, now time.Time) []effect {
	if s.phase != stopping || !at.Equal(s.termination.killAt) {
		return nil
	}
	return s.stopEligible(now)
}
