package podworker

import (
	"fmt"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// isolation tracks the enforcement of the pod's NetworkPolicies. No container starts before they apply.
type isolation struct {
	addr     netip.Addr // the pod IP for which the policies are enforced
	attempts int        // requests since the last success
	lastErr  error
}

// isolate is the effect that requests enforcement.
type isolate struct{}

func (isolate) effect() {}

// needsIsolation reports whether the sandbox has an IP for which enforcement is not confirmed yet.
func (s *state) needsIsolation() bool {
	return s.sandbox.phase == ready && s.sandbox.observed.Addr != s.isolation.addr
}

// isolate requests enforcement from the policies actor, and sets a timer to repeat the request.
func (s *state) isolate() []effect {
	s.isolation.attempts++
	return []effect{isolate{}, wait{retryDelay(s.isolation.attempts), isolateRetry{s.epoch}}}
}

func (s *state) isolateAgain(epoch uint64) []effect {
	if epoch != s.epoch || !s.needsIsolation() {
		return nil
	}
	return s.isolate()
}

// isolated handles the reply of the policies actor, and on success lets the containers start.
func (s *state) isolated(m pod.Isolated, now time.Time) []effect {
	switch {
	case s.phase != preparing || !s.needsIsolation() || m.Addr != s.sandbox.observed.Addr:
		return nil
	case m.Err != nil:
		s.isolation.lastErr = m.Err
		return []effect{recordEvent{corev1.EventTypeWarning, "NetworkNotReady", fmt.Sprintf("Failed to apply the pod's network policies: %v", m.Err)}}
	}
	s.isolation = isolation{addr: m.Addr}
	return s.activate(now)
}
