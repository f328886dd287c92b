package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
)

// TestSupervision makes actors panic at every point of their lifecycle while families start and stop them. Each actor
// must have at most one live instance, the tree must be complete after the last fault, and no actor may outlive a tree
// that has stopped or exceeded its restart limit. A family is a supervisor that creates its children on demand. Run
// repeats the scenario for many seeds, in virtual time. tick, bang and pong are plain messages, and generousBudget
// allows 100 restarts per second (kernel_test.go).
func TestSupervision(t *testing.T) { Run(t, supervision) }

// instanceTracker records the live instance of each actor.
type instanceTracker struct {
	w      *World
	h      *Host
	alive  map[string]*flakyActor // by path
	faulty bool                   // whether actors panic at random
}

// flakyActor panics at random. As a family, it maintains the children that want messages name.
type flakyActor struct {
	tracker *instanceTracker
	family  bool
	work    mailbox.Work
	over    bool
	broken  bool // it panicked
	wanted  map[string]bool
}

type (
	want   struct{ child string }
	unwant struct{ child string }
	probe  struct{ path string }
)

// producer returns a constructor of flakyActors, which are families if family is set, and leaves otherwise.
func (s *instanceTracker) producer(family bool) actor.Producer {
	return func() actor.Actor {
		s.maybePanic(30, "the producer panics")
		return &flakyActor{tracker: s, family: family, work: s.h.Kernel().New(), wanted: map[string]bool{}}
	}
}

// maybePanic panics with a probability of 1/oneIn while faults are enabled.
func (s *instanceTracker) maybePanic(oneIn int, what string) {
	if s.faulty && s.w.Rand().IntN(oneIn) == 0 {
		panic(what)
	}
}

func (m *flakyActor) Receive(ctx actor.Context) {
	s, path := m.tracker, ctx.Self().GetId()
	maybeFail := func(oneIn int, what string) {
		m.broken = true
		s.maybePanic(oneIn, what)
		m.broken = false
	}
	switch ctx.Message().(type) {
	case *actor.Restarting, *actor.Stopping, *actor.Stopped:
	default:
		if m.broken && !m.over {
			s.w.Failf("%s received %T after its panic", path, ctx.Message())
		}
	}
	switch msg := ctx.Message().(type) {
	case *actor.Started:
		if other := s.alive[path]; other != nil {
			s.w.Failf("%s has two live instances", path)
		}
		s.alive[path] = m
		maybeFail(20, "Started panics")
		m.work.After(ctx, s.w.between(0, time.Second), tick{})
	case tick:
		m.checkAlive(path)
		m.work.After(ctx, s.w.between(0, time.Second), tick{})
		m.work.Go(ctx, func(context.Context) any {
			s.maybePanic(60, "work panics")
			return bang{}
		})
		maybeFail(40, "tick panics")
	case bang:
		m.checkAlive(path)
	case want:
		m.wanted[msg.child] = true
		m.reconcileChildren(ctx)
	case unwant:
		delete(m.wanted, msg.child)
		m.reconcileChildren(ctx)
	case *actor.Terminated:
		m.reconcileChildren(ctx)
		maybeFail(20, "Terminated panics")
	case probe:
		m.checkAlive(path)
		if msg.path != path {
			s.w.Failf("%s got the probe of %s", path, msg.path)
		}
		ctx.Respond(pong{1})
	case *actor.Restarting:
		s.end(m, path)
		s.maybePanic(5, "Restarting panics")
	case *actor.Stopping:
		m.over = true
		m.work.Cancel()
		s.maybePanic(5, "Stopping panics")
	case *actor.Stopped:
		s.end(m, path)
		s.maybePanic(5, "Stopped panics")
	}
}

func (s *instanceTracker) end(m *flakyActor, path string) {
	m.over = true
	m.work.Cancel()
	if s.alive[path] == m {
		delete(s.alive, path)
	}
}

func (m *flakyActor) checkAlive(path string) {
	if m.over || m.tracker.alive[path] != m {
		m.tracker.w.Failf("a dead instance of %s received a message", path)
	}
}

// reconcileChildren starts and stops children to match m.wanted.
func (m *flakyActor) reconcileChildren(ctx actor.Context) {
	if !m.family || m.over {
		return
	}
	present := map[string]*actor.PID{}
	for _, c := range ctx.Children() {
		present[c.Id[strings.LastIndex(c.Id, "/")+1:]] = c
	}
	for _, name := range sorted(m.wanted) {
		if present[name] == nil {
			deep := name == "deep"
			n := supervise.Leaf(name, "", m.tracker.producer(false))
			if deep {
				n = supervise.Family(name, "", generousBudget, m.tracker.producer(true))
			}
			if _, err := supervise.Spawn(ctx, n); err != nil {
				panic(err)
			}
		}
	}
	for _, name := range sorted(present) {
		if !m.wanted[name] {
			ctx.Stop(present[name])
		}
	}
}

func sorted[V any](m map[string]V) (keys []string) {
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}

func supervision(w *World) {
	h := w.Host("a")
	s := &instanceTracker{w: w, h: h, alive: map[string]*flakyActor{}, faulty: true}
	rootFailed := false
	smallBudget := supervise.Budget{Restarts: 2, Within: 2 * time.Second}
	// A Budget is a restart limit. The root's is random, so that some seeds exceed it. OneForOne restarts only the
	// failed child, and RestForOne also the children after it. The actors' names have no significance.
	running, err := h.Start(supervise.Group("control", supervise.RestForOne, supervise.Budget{Restarts: w.Rand().IntN(40), Within: time.Minute},
		supervise.Leaf("registry", "", s.producer(false)),
		supervise.Family("pods", "", smallBudget, s.producer(true)),
		supervise.Group("edge", supervise.OneForOne, smallBudget,
			supervise.Leaf("dns", "", s.producer(false)),
			supervise.Family("proxy", "", smallBudget, s.producer(true)))),
		func(error) { rootFailed = true })
	if err != nil {
		w.Failf("%v", err)
	}

	// Inject faults for ten seconds.
	families := []string{"control/pods", "control/edge/proxy", "control/pods/deep"}
	children := []string{"x", "y", "z", "deep"}
	for end := w.Now().Add(10 * time.Second); w.Now().Before(end) && !rootFailed; {
		w.Run(w.between(0, 100*time.Millisecond))
		family, child := families[w.Rand().IntN(len(families))], children[w.Rand().IntN(len(children))]
		switch w.Rand().IntN(4) {
		case 0, 1:
			h.Send(family, want{child})
		case 2:
			h.Send(family, unwant{child})
		case 3:
			actors := running.Actors()
			if path := actors[w.Rand().IntN(len(actors))].Path; path != "control" {
				if err := running.Fail(path); err != nil {
					w.Failf("%v", err)
				}
			}
		}
	}
	s.faulty = false
	w.Run(20 * time.Second)
	if !rootFailed {
		s.checkComplete(running)
		running.BeginStop()
	}
	if !w.Until(time.Minute, func() bool { return isClosed(running.Done()) }) {
		w.Failf("the tree has not terminated: %+v", states(running))
	}
	w.Run(10 * time.Second)
	if len(s.alive) != 0 {
		w.Failf("actors outlive their tree: %v", sorted(s.alive))
	}
}

// checkComplete checks that exactly the listed actors are alive, and that they respond.
func (s *instanceTracker) checkComplete(running *supervise.Running) {
	responses, probed := 0, 0
	for _, a := range running.Actors() {
		if a.State != supervise.Active || a.Mailbox > 50 { // they tick, and may stall
			s.w.Failf("actor is inactive or backlogged after the last fault: %+v", a)
		}
		if s.alive[a.Path] != nil {
			probed++
		}
	}
	for _, path := range []string{"control/registry", "control/pods", "control/edge/dns", "control/edge/proxy"} {
		if s.alive[path] == nil {
			s.w.Failf("%s has no live instance", path)
		}
	}
	if probed != len(s.alive) || probed+2 != len(running.Actors()) { // two groups
		s.w.Failf("%d of %d actors are listed, the list has %v", probed, len(s.alive), states(running))
	}
	if _, err := s.h.Start(supervise.Group("asker", supervise.OneForOne, generousBudget, supervise.Leaf("x", "", func() actor.Actor {
		return actor.ReceiveFunc(func(ctx actor.Context) {
			switch ctx.Message().(type) {
			case *actor.Started:
				for _, path := range sorted(s.alive) {
					ctx.Request(ctx.ActorSystem().NewLocalPID(path), probe{path})
				}
			case pong:
				responses++
			}
		})
	})), nil); err != nil {
		s.w.Failf("%v", err)
	}
	if !s.w.Until(time.Minute, func() bool { return responses == probed }) {
		s.w.Failf("%d of %d actors answer", responses, probed)
	}
}

func states(r *supervise.Running) (out []string) {
	for _, a := range r.Actors() {
		out = append(out, fmt.Sprintf("%s %s", a.Path, a.State))
	}
	return out
}
