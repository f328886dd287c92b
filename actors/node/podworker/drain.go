package podworker

import (
	"net/netip"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

const (
	// drainRetry is how often the ingress is asked again, because a request or its reply can be lost.
	drainRetry = time.Second
	// signalReserve is the part of the grace period that a drain leaves to the containers.
	signalReserve = 2 * time.Second
)

// requestDrain asks the ingress actor whether the pod's requests have finished.
type requestDrain struct{ request ingress.Drain }

func (requestDrain) effect() {}

// drainDue is the worker's timer for the next step of a drain.
type drainDue struct{}

// drain delays the stop signal while the ingress proxies have requests in flight to the pod.
// The grace period runs meanwhile, and ends at killAt.
func (s *state) drain(killAt, now time.Time) []effect {
	killAt = s.shutdown.limit(killAt, now) // a node shutdown can shorten the grace period
	addr, err := netip.ParseAddr(s.pod.Status.PodIP)
	left := killAt.Sub(now) - min(signalReserve, s.grace()/2)
	if !s.hasIngress || err != nil || left <= 0 {
		return s.stopContainers(killAt, now)
	}
	s.termination.phase, s.termination.killAt = draining, killAt
	request := ingress.Drain{Pod: api.KeyOf(s.pod), UID: s.pod.UID, Addr: addr, Addr6: clusternet.IPv6.PodIP(&s.pod.Status)}
	return []effect{requestDrain{request}, wait{min(left, drainRetry), drainDue{}}}
}

func (s *state) drainAgain(now time.Time) []effect {
	if s.phase != stopping || s.termination.phase != draining {
		return nil
	}
	return s.drain(s.termination.killAt, now)
}

func (s *state) drained(m ingress.Drained, now time.Time) []effect {
	if !m.Done || s.phase != stopping || s.termination.phase != draining {
		return nil
	}
	return s.stopContainers(s.termination.killAt, now)
}
