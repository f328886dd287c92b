package probe

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// The actor runs one probe of one container, here every 10 s with a failure threshold of 3. It announces itself to
// its parent with pod.Hello, starts on pod.Examine and stops on pod.Rest. k.Heard lists the parent's messages.

// port fakes the execution of a probe, with a scripted result and duration.
type port struct {
	mu        sync.Mutex
	takes     time.Duration
	answer    pod.Answer
	attempts  int
	cancelled int // cancelled attempts
}

func (p *port) set(takes time.Duration, a pod.Answer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.takes, p.answer = takes, a
}

func (p *port) count() (attempts, cancelled int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.attempts, p.cancelled
}

func (p *port) Probe(ctx context.Context, _ pod.Target, _ *corev1.Probe) pod.Answer {
	p.mu.Lock()
	p.attempts++
	takes, answer := p.takes, p.answer
	p.mu.Unlock()
	select {
	case <-time.After(takes):
	case <-ctx.Done():
		p.mu.Lock()
		p.cancelled++
		p.mu.Unlock()
	}
	return answer
}

func run(t *testing.T, body func(k *actortest.Kit, p *port)) {
	p := &port{answer: pod.Answer{Outcome: pod.Passed}}
	actortest.Run(t, New(Config{Kernel: mailbox.Real(), Port: p}), func(k *actortest.Kit) {
		k.Start()
		if got := k.Heard(); len(got) != 1 || !strings.HasPrefix(got[0], "pod.Hello") {
			t.Errorf("began with %q", got)
		}
		body(k, p)
	})
}

// health returns the verdicts that the parent has received.
func health(k *actortest.Kit) (all []bool) {
	for _, m := range k.Messages("") {
		if h, ok := m.(pod.Health); ok {
			all = append(all, h.Healthy)
		}
	}
	return all
}

// The probe passes at 0 s and fails at 10 s and 20 s. The third failure, at 30 s, gives the verdict.
func TestProbesEachPeriod(t *testing.T) {
	run(t, func(k *actortest.Kit, p *port) {
		k.Tell(examineNow(pod.Readiness))
		k.Advance(time.Second)
		if got := health(k); len(got) != 1 || !got[0] {
			t.Errorf("unexpected verdicts %v", got)
		}
		p.set(0, pod.Answer{Outcome: pod.Failed, Output: "refused"})
		k.Advance(25 * time.Second)
		if attempts, _ := p.count(); attempts != 3 {
			t.Errorf("probed %d times, want 3", attempts)
		}
		k.Advance(10 * time.Second)
		if got := health(k); len(got) != 1 || got[0] {
			t.Errorf("unexpected verdicts %v", got)
		}
		k.Tell(pod.Rest{})
		before, _ := p.count()
		k.Advance(time.Hour)
		if attempts, _ := p.count(); attempts != before {
			t.Errorf("probed %d times after Rest", attempts-before)
		}
	})
}

func TestRestCancelsTheRunningAttempt(t *testing.T) {
	run(t, func(k *actortest.Kit, p *port) {
		p.set(time.Hour, pod.Answer{Outcome: pod.Failed})
		k.Tell(examineNow(pod.Readiness))
		k.Advance(time.Second)
		k.Tell(pod.Rest{})
		k.Advance(0)
		if attempts, cancelled := p.count(); attempts != 1 || cancelled != 1 {
			t.Errorf("%d attempts and %d cancelled, want 1 and 1", attempts, cancelled)
		}
		if got := k.Heard(); len(got) > 0 {
			t.Errorf("the parent received %q, want none", got)
		}
	})
}

func TestARestartAsksTheParent(t *testing.T) {
	run(t, func(k *actortest.Kit, p *port) {
		k.Tell(examineNow(pod.Readiness))
		k.Advance(time.Second)
		k.Heard()
		k.Crash()
		k.Advance(time.Second)
		if got := k.Heard(); len(got) != 1 || !strings.HasPrefix(got[0], "pod.Hello") {
			t.Errorf("the parent received %q", got)
		}
		before, _ := p.count()
		k.Advance(time.Hour)
		if attempts, _ := p.count(); attempts != before {
			t.Errorf("probed %d times before Examine", attempts-before)
		}
	})
}

// examineNow returns the pod.Examine for a container that starts now.
func examineNow(kind pod.ProbeKind) pod.Examine {
	m := examine(kind)
	m.Since = time.Now()
	return m
}
