package containerworker

import (
	"net/netip"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// sandbox is where the container may be made. Each Enter and Leave has a higher
// number than those before.
type sandbox struct {
	entered uint64 // the number of the Enter that stands; 0: none does
	lost    uint64 // of the Enter whose sandbox turned out not to be there
	left    uint64 // of the last Leave
	addr    netip.Addr
	addr6   netip.Addr
	mounts  []container.Mount
	barred  error // what is wrong with them: it cannot be made
}

// news tells whether an Enter says what is not known yet. One whose mounts are
// wrong comes again under its number.
func (b *sandbox) news(m pod.Enter) bool {
	return m.Number > max(b.lost, b.left) && (m.Number > b.entered || m.Number == b.entered && b.barred != nil)
}

// enter says that the sandbox is there.
func (s *state) enter(m pod.Enter) []effect {
	if m.Number >= s.sandbox.entered { // a running pod can get its IPv6 address
		s.sandbox.addr6 = m.Addr6
	}
	if s.phase == idle || s.ending.goal == stop || !s.sandbox.news(m) {
		return nil
	}
	s.sandbox.entered, s.sandbox.addr, s.sandbox.mounts, s.sandbox.barred = m.Number, m.Addr, m.Mounts, m.Err
	if s.ending.goal == leave && !s.phase.live() {
		s.ending = ending{goal: keep, turn: s.ending.turn + 1, armed: s.ending.armed} // the next is not killed for it
	}
	if s.restarts.all { // which it could not ask for before
		return []effect{report{}}
	}
	if s.phase == starting && s.start.hookInterrupted && s.ending.goal == keep {
		return s.postStart()
	}
	return s.try()
}

// homeless says that the sandbox is not there after all.
func (s *state) homeless() []effect {
	s.sandbox.lost, s.sandbox.entered = s.sandbox.entered, 0
	return []effect{report{}}
}
