package podworker

import (
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// withdrawMax is how long a pod that is to end waits for services to let go
// of it: they may not be able to.
const withdrawMax = 2 * time.Second

// endPhase is how far a pod that is being stopped has come.
type endPhase uint8

const (
	untold      endPhase = iota // nobody has done anything
	recalling                   // what an agent's earlier life has done is being read
	withdrawing                 // services were asked to let go of it
	draining                    // the ingress proxies are finishing their requests to it
	telling                     // its containers are told to stop, each in its turn
)

func (p endPhase) String() string {
	return [...]string{"untold", "recalling", "withdrawing", "draining", "telling"}[p]
}

// ending is how the pod's containers are brought to their end.
type ending struct {
	phase  endPhase
	killAt time.Time // when draining or telling: they are killed then at the latest
}

// settle goes on once all children are where they should be.
func (s *state) settle(now time.Time) []effect {
	switch s.phase {
	case preparing, active, remaking:
		switch {
		case s.spent() && !s.held():
			return s.finish(now)
		case s.spent():
			return s.wind()
		case s.phase == remaking && s.all(func(r *pod.ContainerReport) bool { return r.Left == s.sandbox.number }):
			return s.remade()
		}
	case stopping:
		switch {
		case s.ending.phase != telling:
			return nil
		case !s.all(func(r *pod.ContainerReport) bool { return r.Stopped }):
			return append(s.bid(now), s.save(now)...)
		case s.sandbox.phase == making, s.suspended():
			return nil
		case s.deleted():
			return s.remove(now)
		}
		return s.finish(now)
	}
	return nil
}

// wind stops what runs of a pod that ends without being deleted. An agent's
// earlier life may have begun with it.
func (s *state) wind() []effect {
	s.turned(stopping)
	s.ending.phase = recalling
	return []effect{loadEnding{}}
}

// depart begins to stop a deleted pod, or shortens its grace period.
func (s *state) depart(now time.Time) []effect {
	switch s.phase {
	case finishing:
		return s.remove(now)
	case removing:
		return s.proceed(now)
	case over:
		s.turned(removing)
		return s.proceed(now)
	}
	if s.phase == stopping && s.ending.phase == recalling {
		return nil
	}
	graceful := s.requestedGrace() > 0
	if s.phase != stopping {
		s.turned(stopping)
	}
	if s.ending.phase < draining && graceful {
		return s.withdraw()
	}
	at := now.Add(s.grace())
	if s.ending.phase >= draining && !at.Before(s.ending.killAt) {
		return s.settle(now) // the earlier deadline stands
	}
	if s.ending.phase == draining && graceful {
		return s.drain(at, now)
	}
	return s.stop(at, now)
}

// withdraw has services let go of the pod before anything of it is told to
// stop, so that no client is led to who does not listen any more. Its grace
// begins afterwards.
func (s *state) withdraw() []effect {
	if s.ending.phase == withdrawing {
		return nil // they are asked already
	}
	s.ending.phase = withdrawing
	todo := []effect{withdraw{}, wait{withdrawMax, withdrawLate{s.turn}}}
	return append(todo, s.examine()...)
}

// withdrawn: services have let go of it, or nobody waits for them any longer.
func (s *state) withdrawn(now time.Time) []effect {
	if s.phase != stopping || s.ending.phase != withdrawing {
		return nil
	}
	return s.drain(now.Add(s.grace()), now)
}

func (s *state) withdrawLate(turn uint64, now time.Time) []effect {
	if turn != s.turn {
		return nil
	}
	return s.withdrawn(now)
}

// requestedGrace is the grace period of the pod's deletion, or else of its spec. There is none for
// an at-most-once pod whose replacement may already run, nor for a pod that is evicted because it
// uses too much. Without one, the stop signal waits neither for Services nor for a preStop hook.
func (s *state) requestedGrace() time.Duration {
	switch {
	case s.gone && (api.AtMostOnce(s.pod) || s.pod.Status.Reason == api.ReasonEvicted):
		return 0
	case s.pod.DeletionGracePeriodSeconds != nil:
		return time.Duration(*s.pod.DeletionGracePeriodSeconds) * time.Second
	}
	return pod.Grace(s.pod)
}

// grace is how long the pod's containers have to exit. Only fencing kills without a stop signal.
func (s *state) grace() time.Duration {
	if grace := s.requestedGrace(); grace > 0 || api.AtMostOnce(s.pod) {
		return grace
	}
	return pod.MinGrace
}

// stop ends the containers by killAt.
func (s *state) stop(killAt, now time.Time) []effect {
	killAt = s.shutdown.limit(killAt, now)
	s.ending.phase, s.ending.killAt = telling, killAt
	todo := s.bid(now)
	if left := killAt.Sub(now); left > 0 && slices.ContainsFunc(s.names, func(name string) bool { return s.children[name].role == pod.Sidecar }) {
		todo = append(todo, wait{left, graceOver{killAt}})
	}
	todo = append(todo, s.examine()...)
	return append(todo, s.settle(now)...)
}

// graceOver lets nobody wait any longer for his turn to stop.
func (s *state) graceOver(at, now time.Time) []effect {
	if s.phase != stopping || !at.Equal(s.ending.killAt) {
		return nil
	}
	return s.bid(now)
}
