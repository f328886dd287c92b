package podworker

import (
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// sandboxPhase is where the pod's sandbox stands.
type sandboxPhase uint8

const (
	absent sandboxPhase = iota // there is none, or a broken one
	making                     // the runtime is at it
	ready
)

func (p sandboxPhase) String() string { return [...]string{"absent", "making", "ready"}[p] }

// sandbox is what the pod's containers run in. They enter and leave it by a
// number, which is higher each time.
type sandbox struct {
	phase    sandboxPhase
	last     *container.Sandbox // as it was seen; nil: there is none
	number   uint64             // of the last Enter or Leave
	failures int                // times in a row that it could not be made
	why      error              // it could not the last time
	again    bool               // it is whole, and was left so that all start again
	remakes  int                // sandboxes in a row in which nothing has run
}

// take notes what there is of it.
func (b *sandbox) take(found *container.Sandbox) {
	b.phase, b.last = absent, found
	if found != nil && found.Ready {
		b.phase = ready
	}
}

// makeSandbox makes or mends it.
func (s *state) makeSandbox() []effect {
	spec, err := pod.SandboxSpec(s.pod, s.machine)
	if err != nil {
		return s.retrySandbox(err)
	}
	s.sandbox.phase = making
	var todo []effect
	_, omitted := pod.DNS(s.pod, s.machine)
	for _, what := range omitted {
		todo = append(todo, note{corev1.EventTypeWarning, "DNSConfigForming", what})
	}
	return append(todo, runSandbox{spec})
}

// sandboxMade takes what became of making it.
func (s *state) sandboxMade(m sandboxMade, now time.Time) []effect {
	s.sandbox.phase = absent
	if s.phase == removing {
		return s.proceed(now)
	}
	if m.err == nil {
		s.sandbox.take(&m.sandbox)
		s.sandbox.failures, s.unheard = 0, 0
	}
	switch {
	case s.phase == stopping:
		return s.settle(now)
	case s.phase != preparing:
		return nil
	case m.err == nil:
		return s.enter(now)
	case errors.Is(m.err, container.ErrGone), errors.Is(m.err, container.ErrNotReady):
		return []effect{s.later(sandboxRetry{s.turn})}
	}
	return s.retrySandbox(m.err)
}

// retrySandbox tells people why there is none, and tries again later.
func (s *state) retrySandbox(err error) []effect {
	s.sandbox.failures++
	s.sandbox.why = err
	return []effect{
		note{corev1.EventTypeWarning, "FailedCreatePodSandBox", fmt.Sprintf("Failed to create pod sandbox: %v", err)},
		wait{delay(s.sandbox.failures), sandboxRetry{s.turn}},
	}
}

func (s *state) sandboxRetry(turn uint64) []effect {
	if turn != s.turn || s.phase != preparing || s.sandbox.phase != absent {
		return nil
	}
	return s.makeSandbox()
}

// enter lets the containers run once all is there.
func (s *state) enter(now time.Time) []effect {
	if s.phase != preparing || s.sandbox.phase != ready || !s.volumes.known {
		return nil
	}
	if s.exposed() {
		return s.isolate()
	}
	s.turned(active)
	s.sandbox.number++
	todo := s.limit()
	if len(s.volumes.wrong) > 0 && !s.volumes.located { // a path may be made of the address
		todo = append(todo, s.remount()...)
	}
	return append(append(todo, s.letIn()...), s.publish(now)...)
}

// sandboxSeen says how the sandbox stands, asked because it seemed broken.
func (s *state) sandboxSeen(m sandboxSeen, now time.Time) []effect {
	switch {
	case s.phase != active || m.number != s.sandbox.number:
		return nil
	case m.err != nil:
		return []effect{s.later(seekAgain{s.turn})}
	case m.sandbox != nil && m.sandbox.Ready:
		return nil
	}
	return s.remake(now)
}

func (s *state) seekAgain(turn uint64) []effect {
	if turn != s.turn || s.phase != active {
		return nil
	}
	return []effect{seekSandbox{}}
}

var sandboxChanged = note{corev1.EventTypeNormal, "SandboxChanged", "Pod sandbox changed, it will be killed and re-created."}

// remake lets the containers leave a sandbox that is broken. In the next one
// init containers run again.
func (s *state) remake(now time.Time) []effect {
	s.sandbox.again = false
	return s.vacate(sandboxChanged, now)
}

// restartAll is the same for a container whose rule asks for it: all are killed, and begin
// again in the sandbox that they had.
func (s *state) restartAll(name string, now time.Time) []effect {
	s.sandbox.again = true
	return s.vacate(note{corev1.EventTypeNormal, "RestartingAllContainers", "Container " + name + " exited with a code that restarts all containers"}, now)
}

func (s *state) vacate(why note, now time.Time) []effect {
	s.turned(remaking)
	s.sandbox.take(nil)
	s.sandbox.number++
	s.sandbox.remakes++
	for _, c := range s.children {
		c.passed = false
	}
	todo := append([]effect{why}, s.tellAll(s.leave())...)
	return append(todo, s.publish(now)...)
}

func (s *state) leave() pod.Leave {
	if s.sandbox.again {
		return pod.Leave{Number: s.sandbox.number, Again: true}
	}
	return pod.Leave{Number: s.sandbox.number, Grace: s.grace()}
}

// remade: all have left, so the next sandbox can be made: at once, unless
// nothing has run in the last one either.
func (s *state) remade() []effect {
	s.turned(preparing)
	if s.sandbox.remakes > 1 {
		return []effect{wait{delay(s.sandbox.remakes - 1), remakeDue{s.turn}}}
	}
	return s.renew()
}

func (s *state) remakeDue(turn uint64) []effect {
	if turn != s.turn || s.phase != preparing {
		return nil
	}
	return s.renew()
}

// renew makes the next sandbox, without what must run again in it.
func (s *state) renew() []effect {
	if ids := s.purged(); len(ids) > 0 {
		return []effect{purge{ids, s.turn}}
	}
	return s.makeSandbox()
}

// purged are the containers of what must run again in the next sandbox: left
// there, they would be taken for its own.
func (s *state) purged() (ids []string) {
	for _, name := range s.names {
		c := s.children[name]
		if c.role != pod.Init || c.phase == awaited {
			continue
		}
		for n := max(c.report.Status.RestartCount-1, 0); n <= c.report.Status.RestartCount+1; n++ {
			ids = append(ids, pod.ContainerID(s.pod.UID, name, uint32(n)))
		}
	}
	return ids
}

// cleared takes what became of removing what must run again.
func (s *state) cleared(m cleared) []effect {
	switch {
	case m.turn != s.turn || s.phase != preparing:
		return nil
	case m.err != nil:
		return []effect{s.later(clearAgain{purge{m.ids, m.turn}})}
	}
	s.unheard = 0
	return s.makeSandbox()
}
