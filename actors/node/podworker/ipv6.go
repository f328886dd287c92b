package podworker

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

type (
	addIPv6   struct{}
	ipv6Added struct {
		generation uint64
		sandbox    container.Sandbox
		err        error
	}
)

func (addIPv6) effect() {}

// noticeIPv6 records that the node has got an IPv6 pod CIDR since the sandbox was created.
func (b *sandbox) noticeIPv6(found *container.Sandbox) {
	if b.phase == ready && found != nil && found.LacksIPv6 && !b.observed.Addr6.IsValid() {
		updated := *b.observed
		updated.LacksIPv6 = true
		b.observed = &updated
	}
}

// addIPv6 gives a running pod its IPv6 address. The pod is active only after the policies actor has
// confirmed its rules, which in a dual-stack cluster cover the address before it exists.
func (s *state) addIPv6() []effect {
	if s.phase != active || s.sandbox.addingIPv6 || !s.sandbox.observed.LacksIPv6 {
		return nil
	}
	s.sandbox.addingIPv6 = true
	return []effect{addIPv6{}}
}

// ipv6Added reports the new address. After a failure, the next resync tries again.
func (s *state) ipv6Added(m ipv6Added, now time.Time) []effect {
	s.sandbox.addingIPv6 = false
	switch {
	case s.phase != active || m.generation != s.sandbox.generation:
		return nil
	case m.err != nil:
		return []effect{recordEvent{corev1.EventTypeWarning, "FailedAddIPv6", fmt.Sprintf("Failed to add the pod's IPv6 address: %v", m.err)}}
	}
	s.sandbox.observe(&m.sandbox)
	for _, c := range s.children {
		// Makes startEligible repeat pod.Enter, so that a container that restarts gets the address
		// through the downward API.
		c.enteredGeneration = 0
	}
	return append(s.startEligible(), s.reportStatus(now)...)
}
