package probe

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

var noon = time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)

// examine returns the message that starts a probe, for a container that started at noon.
func examine(kind pod.ProbeKind, change ...func(*corev1.Probe)) pod.Examine {
	p := &corev1.Probe{PeriodSeconds: 10, TimeoutSeconds: 1, SuccessThreshold: 1, FailureThreshold: 3}
	p.Exec = &corev1.ExecAction{}
	for _, f := range change {
		f(p)
	}
	c := &corev1.Container{Name: "c", StartupProbe: p, LivenessProbe: p, ReadinessProbe: p}
	return pod.Examine{Kind: kind, Since: noon, Target: pod.Target{ID: "u1.c.0", Addr: "10.0.0.1", Container: c}}
}

// formatEffects formats the effects that the probe's state machine returns. "forget" ends a running attempt, "ask"
// starts one, and "tell" reports a verdict. An Event appears as its reason.
func formatEffects(effects []effect) string {
	var parts []string
	for _, e := range effects {
		switch e := e.(type) {
		case cancelAttempt:
			parts = append(parts, "forget")
		case runAttempt:
			parts = append(parts, "ask")
		case wait:
			parts = append(parts, "wait "+e.delay.String())
		case reportHealth:
			parts = append(parts, fmt.Sprintf("tell %t", e.healthy))
		case recordEvent:
			parts = append(parts, e.reason)
		}
	}
	return strings.Join(parts, ", ")
}

func expect(t *testing.T, what string, effects []effect, want string) {
	t.Helper()
	if got := formatEffects(effects); got != want {
		t.Errorf("%s: %s; want %s", what, got, want)
	}
}

// kubelet's first probe comes up to a period after the initial delay. A liveness probe waits that whole period, so that
// an app that starts in time under kubelet is not killed here.
func TestInitialDelay(t *testing.T) {
	delayed := func(p *corev1.Probe) { p.InitialDelaySeconds = 25 }
	for _, c := range []struct {
		name string
		of   pod.Examine
		now  time.Time
		want string
	}{
		{"readiness, immediately", examine(pod.Readiness), noon, "forget, wait 0s"},
		{"start-up, immediately", examine(pod.Startup), noon, "forget, wait 0s"},
		{"liveness, after a period", examine(pod.Liveness), noon, "forget, wait 10s"},
		{"after its delay", examine(pod.Readiness, delayed), noon, "forget, wait 25s"},
		{"liveness, a period after its delay", examine(pod.Liveness, delayed), noon, "forget, wait 35s"},
		{"after what is left of it", examine(pod.Readiness, delayed), noon.Add(20 * time.Second), "forget, wait 5s"},
		{"of one that has long run", examine(pod.Readiness, delayed), noon.Add(time.Hour), "forget, wait 0s"},
		{"with a start time in the future", examine(pod.Readiness, delayed), noon.Add(-24 * time.Hour), "forget, wait 25s"},
	} {
		expect(t, c.name, new(state).start(c.of, c.now), c.want)
	}
}

// An adopted container was already running when its worker started, as after an agent restart.
func TestProbesOfAdoptedContainersAreJittered(t *testing.T) {
	seen := map[time.Duration]bool{}
	for i := range 100 {
		m := examine(pod.Readiness)
		m.Adopted, m.Target.ID = true, fmt.Sprintf("u%d.c.0", i)
		effects := new(state).start(m, noon.Add(time.Hour))
		w := effects[len(effects)-1].(wait)
		if w.delay < 0 || w.delay >= 10*time.Second {
			t.Errorf("waits %s of a period of 10s", w.delay)
		}
		seen[w.delay/time.Second] = true
	}
	if len(seen) != 10 {
		t.Errorf("they begin in %d of 10 seconds, want 10", len(seen))
	}
	m := examine(pod.Readiness, func(p *corev1.Probe) { p.InitialDelaySeconds = 30 })
	m.Adopted = true
	expect(t, "the delay stands", new(state).start(m, noon.Add(10*time.Second)), "forget, wait 20s")
}

// begun returns a state that waits for its first result, and the time of that attempt.
func begun(m pod.Examine) (*state, time.Time) {
	s := new(state)
	effects := s.start(m, noon)
	return s, noon.Add(effects[len(effects)-1].(wait).delay)
}

// A startup probe's first attempt is immediate, so its failure does not count, and the verdict takes four failures.
func TestThresholds(t *testing.T) {
	thresholds := func(success, failure int32) func(*corev1.Probe) {
		return func(p *corev1.Probe) { p.SuccessThreshold, p.FailureThreshold = success, failure }
	}
	const ok, warn, bad, odd = "wait 10s", "ProbeWarning, wait 10s", "Unhealthy, wait 10s", "Unhealthy, wait 10s"
	for _, c := range []struct {
		name    string
		of      pod.Examine
		answers string // one letter each: passed, warned, failed, unknown, error
		want    []string
	}{
		{"readiness comes and goes", examine(pod.Readiness), "ffpfffp", []string{bad, bad, "tell true, " + ok, bad, bad, "Unhealthy, tell false, " + ok, "tell true, " + ok}},
		{"each success is reported", examine(pod.Readiness), "pp", []string{"tell true, " + ok, "tell true, " + ok}},
		{"twice to be ready", examine(pod.Readiness, thresholds(2, 1)), "pfpp", []string{ok, "Unhealthy, tell false, " + ok, ok, "tell true, " + ok}},
		{"a warning passes", examine(pod.Readiness, thresholds(2, 1)), "wp", []string{warn, "tell true, " + ok}},
		{"an unknown result fails without an Event", examine(pod.Readiness, thresholds(1, 2)), "uu", []string{ok, "tell false, " + ok}},
		{"an error counts for nothing", examine(pod.Readiness, thresholds(1, 2)), "fef", []string{bad, odd, "Unhealthy, tell false, " + ok}},
		{"liveness ends with its failure", examine(pod.Liveness, thresholds(1, 2)), "pfpff", []string{"tell true, " + ok, bad, "tell true, " + ok, bad, "Unhealthy, tell false"}},
		{"start-up ends with its success", examine(pod.Startup), "fffp", []string{bad, bad, bad, "tell true"}},
		{"start-up has all of its periods", examine(pod.Startup), "ffff", []string{bad, bad, bad, "Unhealthy, tell false"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s, now := begun(c.of)
			for i, letter := range c.answers {
				expect(t, fmt.Sprintf("due %d", i), s.attemptDue(s.epoch), "ask")
				expect(t, fmt.Sprintf("answer %d", i), s.handleResult(answered{s.epoch, answerOf(letter)}, now), c.want[i])
				now = now.Add(10 * time.Second)
			}
		})
	}
}

func answerOf(letter rune) pod.Answer {
	switch letter {
	case 'p':
		return pod.Answer{Outcome: pod.Passed}
	case 'w':
		return pod.Answer{Outcome: pod.Warned, Output: "moved"}
	case 'f':
		return pod.Answer{Outcome: pod.Failed, Output: "refused"}
	case 'e':
		return pod.Answer{Outcome: pod.Unknown, Err: errors.New("no such port")}
	}
	return pod.Answer{Outcome: pod.Unknown}
}

func TestProbeEvents(t *testing.T) {
	s, now := begun(examine(pod.Readiness))
	for letter, want := range map[rune]string{
		'f': "Readiness probe failed: refused",
		'w': "Readiness probe warning: moved",
		'e': "Readiness probe errored and resulted in unknown state: no such port",
	} {
		if n := s.handleResult(answered{s.epoch, answerOf(letter)}, now)[0].(recordEvent); n.message != want || n.kind != corev1.EventTypeWarning {
			t.Errorf("%c: got %+v, want a Warning with the message in the table", letter, n)
		}
	}
}

func TestThePeriodCountsFromTheStartOfAnAttempt(t *testing.T) {
	s, now := begun(examine(pod.Readiness))
	s.attemptDue(s.epoch)
	expect(t, "after 3s", s.handleResult(answered{s.epoch, answerOf('p')}, now.Add(3*time.Second)), "tell true, wait 7s")
	// The attempt that was due at 10 s ends at 24 s. The next begins immediately, so the one after it is due at 34 s.
	expect(t, "after more than a period", s.handleResult(answered{s.epoch, answerOf('p')}, now.Add(24*time.Second)), "tell true, wait 0s")
	expect(t, "the next", s.handleResult(answered{s.epoch, answerOf('p')}, now.Add(25*time.Second)), "tell true, wait 9s")
}

func TestStaleMessagesAreIgnored(t *testing.T) {
	s, now := begun(examine(pod.Readiness))
	old := s.epoch
	expect(t, "rest", s.stop(), "forget")
	expect(t, "its timer", s.attemptDue(old), "")
	expect(t, "its answer", s.handleResult(answered{old, answerOf('f')}, now), "")
	s.start(examine(pod.Readiness), noon)
	expect(t, "a stale result after a new start", s.handleResult(answered{old, answerOf('f')}, now), "")

	s, now = begun(examine(pod.Liveness, func(p *corev1.Probe) { p.FailureThreshold = 1 }))
	last := s.epoch
	s.handleResult(answered{last, answerOf('f')}, now)
	expect(t, "an answer twice", s.handleResult(answered{last, answerOf('f')}, now), "")

	none := examine(pod.Readiness)
	none.Target.Container = &corev1.Container{Name: "c"}
	expect(t, "no such probe", s.start(none, noon), "forget")
}

func TestANewContainerResetsTheResults(t *testing.T) {
	s, now := begun(examine(pod.Readiness, func(p *corev1.Probe) { p.FailureThreshold = 2 }))
	s.handleResult(answered{s.epoch, answerOf('f')}, now)
	m := examine(pod.Readiness, func(p *corev1.Probe) { p.FailureThreshold = 2 })
	m.Target.ID = "u1.c.1"
	s.start(m, now)
	expect(t, "its first failure", s.handleResult(answered{s.epoch, answerOf('f')}, now), "Unhealthy, wait 10s")
}

// Unlike kubelet, Troupe retries a TCP readiness probe within its first period, so that a pod is ready sooner. The
// extra attempts cause no Events, and do not count towards the threshold. Their delay starts at 20 ms and grows by
// half, so 14 attempts fit in the first period.
func TestInitialReadinessIsRetriedEarly(t *testing.T) {
	port := examine(pod.Readiness, func(p *corev1.Probe) { p.ProbeHandler = corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{}} })
	s, now := begun(port)
	answer := func(letter rune) []effect {
		effects := s.handleResult(answered{s.epoch, answerOf(letter)}, now)
		now = now.Add(effects[len(effects)-1].(wait).delay)
		return effects
	}
	expect(t, "the first", answer('f'), "Unhealthy, wait 20ms")
	expect(t, "the second", answer('f'), "wait 30ms")
	expect(t, "ready", answer('p'), "tell true, wait 9.95s")
	expect(t, "and no longer", answer('f'), "Unhealthy, wait 10s")

	s, now = begun(port)
	for range 14 {
		answer('f')
	}
	if now != noon.Add(10*time.Second) {
		t.Errorf("its second period begins at %s", now)
	}
	expect(t, "never ready", answer('f'), "Unhealthy, wait 10s")
	expect(t, "in its third period", answer('f'), "Unhealthy, tell false, wait 10s")
}
