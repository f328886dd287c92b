package containerworker

import (
	"net/netip"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// sandbox tracks the pod sandbox in which the container is created. The pod worker sends pod.Enter when the
// container may start in the sandbox, and pod.Leave when it must stop to restart in a new one. Both carry
// increasing sequence numbers, by which outdated messages are ignored.
type sandbox struct {
	enteredSeq uint64 // the number of the current Enter; 0: none
	lostSeq    uint64 // of the Enter whose sandbox turned out to be missing
	leftSeq    uint64 // of the last Leave
	addr       netip.Addr
	addr6      netip.Addr
	volumes    pod.VolumePaths
	cdiDevices []string
}

// isNew reports whether m must be handled.
func (b *sandbox) isNew(m pod.Enter) bool {
	return m.Number > max(b.lostSeq, b.leftSeq, b.enteredSeq)
}

// enter handles the pod worker's permission to start in a ready sandbox.
func (s *state) enter(m pod.Enter) []effect {
	if m.Number >= s.sandbox.enteredSeq { // a running pod can get its IPv6 address
		s.sandbox.addr6 = m.Addr6
	}
	if s.phase == idle || s.termination.goal == stopPermanently || !s.sandbox.isNew(m) {
		return nil
	}
	s.sandbox.enteredSeq = m.Number
	s.sandbox.addr = m.Addr
	s.sandbox.volumes = m.Volumes
	s.sandbox.cdiDevices = m.CDI
	if s.termination.goal == leaveSandbox && !s.phase.mayBeRunning() {
		// The container has stopped for its move to this sandbox, so its termination is over. The new epoch
		// invalidates the kill timer, which must not kill the next container.
		s.termination = termination{goal: keepRunning, epoch: s.termination.epoch + 1, armedEpoch: s.termination.armedEpoch}
	}
	// The container's exit requires a restart of all the pod's containers, which the status report requests. The
	// report is repeated, because the pod worker ignores that request while it has no sandbox.
	if s.restarts.awaitsRestartAll {
		return []effect{reportStatus{}}
	}
	// The container was adopted before its postStart hook had finished, so the hook runs again.
	if s.phase == starting && s.start.hookInterrupted && s.termination.goal == keepRunning {
		return s.postStart()
	}
	return s.tryStart()
}

// sandboxLost reports to the pod worker that the sandbox is missing.
func (s *state) sandboxLost() []effect {
	s.sandbox.lostSeq = s.sandbox.enteredSeq
	s.sandbox.enteredSeq = 0
	return []effect{reportStatus{}}
}
