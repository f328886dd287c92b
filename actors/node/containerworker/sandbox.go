package containerworker

import (
	"net/netip"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// sandbox tracks the pod sandbox in which the container is created. The numbers of pod.Enter and pod.Leave
// increase.
type sandbox struct {
	entered uint64 // the number of the current Enter; 0: none
	lost    uint64 // of the Enter whose sandbox turned out to be missing
	left    uint64 // of the last Leave
	addr    netip.Addr
	addr6   netip.Addr
	mounts  []container.Mount
	barred  error // prevents the container's creation
}

// isNew reports whether m must be handled. An Enter with a mount error is repeated with the same number.
func (b *sandbox) news(m pod.Enter) bool {
	return m.Number > max(b.lost, b.left) && (m.Number > b.entered || m.Number == b.entered && b.barred != nil)
}

// enter handles the pod worker's permission to start in a ready sandbox.
func (s *state) enter(m pod.Enter) []effect {
	if m.Number >= s.sandbox.entered { // a running pod can get its IPv6 address
		s.sandbox.addr6 = m.Addr6
	}
	if s.phase == idle || s.ending.goal == stop || !s.sandbox.news(m) {
		return nil
	}
	s.sandbox.entered, s.sandbox.addr, s.sandbox.mounts, s.sandbox.barred = m.Number, m.Addr, m.Mounts, m.Err
	if s.ending.goal == leave && !s.phase.live() {
		s.ending = ending{goal: keep, turn: s.ending.turn + 1, armed: s.ending.armed} // the old deadline must not kill the next container
	}
	if s.restarts.all { // repeat the request, which the pod worker ignores without a sandbox
		return []effect{report{}}
	}
	if s.phase == starting && s.start.hookInterrupted && s.ending.goal == keep {
		return s.postStart()
	}
	return s.try()
}

// sandboxLost reports to the pod worker that the sandbox is missing.
func (s *state) homeless() []effect {
	s.sandbox.lost, s.sandbox.entered = s.sandbox.entered, 0
	return []effect{report{}}
}
