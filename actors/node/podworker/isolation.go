package podworker

import (
	"fmt"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// isolation is how far the pod's network policies are in force. Nothing of it runs before.
type isolation struct {
	at    netip.Addr // they are for this address
	asked int        // times in a row
	why   error      // they are not
}

type (
	isolate      struct{}
	isolateAgain struct {
		turn  uint64
		asked int
	}
)

func (isolate) effect() {}

// exposed tells whether the pod has an address for which they may not be.
func (s *state) exposed() bool {
	return s.sandbox.phase == ready && s.sandbox.last.Addr != s.isolation.at
}

func (s *state) isolate() []effect {
	s.isolation.asked++
	return []effect{isolate{}, wait{delay(s.isolation.asked), isolateAgain{s.turn, s.isolation.asked}}}
}

func (s *state) isolateAgain(m isolateAgain) []effect {
	if m.turn != s.turn || m.asked != s.isolation.asked || !s.exposed() {
		return nil
	}
	return s.isolate()
}

func (s *state) isolated(m pod.Isolated, now time.Time) []effect {
	switch {
	case s.phase != preparing || !s.exposed() || m.Addr != s.sandbox.last.Addr:
		return nil
	case m.Err != nil:
		s.isolation.why = m.Err
		return []effect{note{corev1.EventTypeWarning, "NetworkNotReady", fmt.Sprintf("Failed to apply the pod's network policies: %v", m.Err)}}
	}
	s.isolation = isolation{at: m.Addr}
	return s.enter(now)
}
