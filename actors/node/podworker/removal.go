package podworker

import (
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// cleanupStep is a step of removing a pod from the node. The steps run in this order.
type cleanupStep uint8

const (
	cleanupSandbox cleanupStep = iota // includes the containers
	cleanupVolumes
	cleanupFiles // logs and checkpoint; only once the pod is deleted
	cleanupDone
)

func (s cleanupStep) String() string { return [...]string{"sandbox", "volumes", "files", "nothing"}[s] }

// removal tracks the cleanup of a terminated pod.
type removal struct {
	next     cleanupStep
	failures int // consecutive
	lastErr  error
}

// finish reports the final status of a pod that terminated without being deleted. The containers are the
// source of that status, so they are removed only after the control plane has stored it.
func (s *state) finish(now time.Time) []effect {
	s.setPhase(finishing)
	return slices.Concat(s.reportStatus(now), s.syncDevices(), s.removeIfWritten(now))
}

func (s *state) removeIfWritten(now time.Time) []effect {
	if s.phase != finishing {
		return nil
	}
	if s.holdsDevices() || s.storedReport < s.sentReport { // the final status is not stored yet
		return nil
	}
	return s.remove(now)
}

func (s *state) statusWritten(m pod.Written, now time.Time) []effect {
	s.storedReport = max(s.storedReport, m.Number)
	return s.removeIfWritten(now)
}

// remove stops the child actors and starts the cleanup.
func (s *state) remove(now time.Time) []effect {
	s.setPhase(removing)
	s.removal = removal{}
	effects := append([]effect{stopChildren{}}, s.reportStatus(now)...)
	return append(effects, s.continueRemoval(now)...)
}

// continueRemoval runs the next cleanup step.
func (s *state) continueRemoval(now time.Time) []effect {
	s.epoch++ // invalidates the previous step's retry timer
	switch {
	case s.sandbox.phase == creating:
		return nil // wait, or the new sandbox would leak
	case s.removal.next == cleanupSandbox:
		return []effect{removeSandbox{}}
	case s.holdsDevices():
		return s.syncDevices()
	case s.removal.next == cleanupVolumes:
		// The volumes actor does the unmounting. The timer repeats the request in case it is lost.
		return []effect{unmount{}, wait{volumeTimeout, removeRetry{s.epoch}}}
	case s.removal.next == cleanupFiles && s.deleted():
		if s.checkpoint.writing {
			return nil // wait, or the checkpoint file would leak
		}
		return []effect{removeFiles{}}
	}
	s.setPhase(cleanedUp)
	s.sandbox.observe(nil)
	effects := s.reportStatus(now)
	if s.deleted() || pod.FailedEarly(s.pod) { // a new pod may be waiting for this one
		effects = append(effects, reportCleanedUp{})
	}
	return effects
}

// removalStepDone continues after a successful step, and retries a failed one with backoff.
func (s *state) removalStepDone(step cleanupStep, err error, now time.Time) []effect {
	if s.phase != removing {
		return nil
	}
	if err == nil {
		if step == s.removal.next {
			s.removal.next++
		}
		s.removal.failures = 0
		return s.continueRemoval(now)
	}
	s.removal.failures++
	s.removal.lastErr = err
	s.epoch++
	effects := []effect{wait{retryDelay(s.removal.failures), removeRetry{s.epoch}}}
	// ErrGone only means that there is no connection to the container runtime, so the pod gets no Event for it.
	if !errors.Is(err, container.ErrGone) {
		effects = append(effects, recordEvent{corev1.EventTypeWarning, "FailedKillPod", fmt.Sprintf("error killing pod: %v", err)})
	}
	return effects
}

func (s *state) removeRetry(epoch uint64, now time.Time) []effect {
	if epoch != s.epoch || s.phase != removing {
		return nil
	}
	return s.continueRemoval(now)
}
