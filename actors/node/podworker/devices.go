package podworker

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/internal/backoff"
)

// This file has DRA drivers prepare the devices of the pod's ResourceClaims before any container starts, and unprepare
// them after the last one has stopped. The pod's phase does not become terminal before that, because the claim
// controller would then release the devices to another pod.

// deviceRetryMax is short, because after a reboot every attempt fails until the driver's pod is running.
const deviceRetryMax = 20 * time.Second

// devices tracks the devices of the pod's ResourceClaims.
type devices struct {
	prepared bool
	cdiNames map[string][]string // by container; shared with the container workers, so never modified
	released bool

	calling  bool // a call is in flight; there is only one at a time
	failures int  // consecutive
	lastErr  error
}

type (
	prepareDevices   struct{}
	unprepareDevices struct{}
)

func (prepareDevices) effect()   {}
func (unprepareDevices) effect() {}

// devicesRetry is the worker's timer after either call has failed.
type devicesRetry struct{}

// devicesPrepared is the result of prepareDevices.
type devicesPrepared struct {
	cdiNames map[string][]string
	err      error
}

func (s *state) awaitsDevices() bool {
	return len(s.pod.Spec.ResourceClaims) > 0 && !s.devices.prepared
}

// holdsDevices is true even if no call has succeeded, because a failed call or an earlier worker may have prepared some.
func (s *state) holdsDevices() bool { return len(s.pod.Spec.ResourceClaims) > 0 && !s.devices.released }

// syncDevices starts the call that the pod's phase needs, if any.
func (s *state) syncDevices() []effect {
	switch {
	case s.devices.calling:
	case s.phase < finishing && s.awaitsDevices():
		s.devices.calling = true
		return []effect{prepareDevices{}}
	case s.releasingDevices():
		s.devices.calling = true
		return []effect{unprepareDevices{}}
	}
	return nil
}

// containersGone reports whether no container can use the devices any more.
func (s *state) containersGone() bool {
	sandboxRemoved := s.phase == removing && s.removal.next > cleanupSandbox
	return s.phase == finishing || sandboxRemoved
}

func (s *state) releasingDevices() bool { return s.containersGone() && s.holdsDevices() }

func (s *state) devicesPrepared(m devicesPrepared, now time.Time) []effect {
	s.devices.calling = false
	switch {
	case s.phase >= finishing:
		return s.syncDevices()
	case m.err != nil:
		return s.devicesFailed("FailedPrepareDynamicResources", "Failed to prepare dynamic resources", m.err)
	}
	s.devices = devices{prepared: true, cdiNames: m.cdiNames}
	return s.activate(now)
}

func (s *state) devicesUnprepared(err error, now time.Time) []effect {
	s.devices.calling = false
	if err != nil && !s.gone { // the claims of a gone pod are released anyway, and the DRA manager keeps trying
		return s.devicesFailed("FailedUnprepareDynamicResources", "Failed to unprepare dynamic resources", err)
	}
	s.devices = devices{released: true}
	switch {
	case s.phase == finishing:
		return append(s.reportStatus(now), s.removeIfWritten(now)...)
	case s.containersGone():
		return s.continueRemoval(now)
	}
	return nil
}

func (s *state) devicesFailed(reason, message string, err error) []effect {
	s.devices.failures++
	s.devices.lastErr = err
	return []effect{
		recordEvent{corev1.EventTypeWarning, reason, fmt.Sprintf("%s: %v", message, err)},
		wait{backoff.Delay(s.devices.failures, retryMin, deviceRetryMax), devicesRetry{}},
	}
}
