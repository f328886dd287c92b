package podworker

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/wallclock/clocktest"
)

// These tests cover activeDeadlineSeconds. "wait 20s expired" is the effect that sets its timer. "DeadlineExceeded,
// readCheckpoint" is the Event and the first step of termination. stateWith (state_test.go) builds the pod worker's
// state from its phase and each container's role, name and state.

func TestTheDeadline(t *testing.T) {
	s := stateWith(active, "main c started")
	if got := formatEffects(s.armDeadline(noon)); got != "" || !s.deadline().IsZero() {
		t.Errorf("without one: %s", got)
	}
	seconds := int64(30)
	s.pod.Spec.ActiveDeadlineSeconds = &seconds
	if got := formatEffects(s.armDeadline(noon)); got != "" {
		t.Errorf("before it is active: %s, want none", got)
	}
	s.lastStatus.StartTime = &metav1.Time{Time: noon.Add(-10 * time.Second)}
	if got, want := formatEffects(s.armDeadline(noon)), "wait 20s expired"; got != want {
		t.Errorf("10 s of 30 are over: %q, want %q", got, want)
	}
	if got := formatEffects(s.armDeadline(noon)); got != "" {
		t.Errorf("and again: %s, want none", got)
	}
	was := s.armedDeadline
	seconds = 20
	if got, want := formatEffects(s.armDeadline(noon)), "wait 10s expired"; got != want {
		t.Errorf("it is shorter now: %q, want %q", got, want)
	}
	if got := formatEffects(s.deadlineExpired(was, noon)); got != "" {
		t.Errorf("the former deadline: %s, want none", got)
	}
	if got := formatEffects(s.deadlineExpired(s.armedDeadline, noon)); got != "DeadlineExceeded, readCheckpoint" || s.phase != stopping {
		t.Errorf("it is over: %s", got)
	}
	if got := formatEffects(s.deadlineExpired(s.armedDeadline, noon)); got != "" {
		t.Errorf("it is over again: %s, want none", got)
	}
}

// By a wall clock that is far ahead, the five hours are long over. The worker waits an hour before it believes that,
// and later jumps do not count. Stepped(t, d) is the time t with a wall clock that is d ahead, and a correct monotonic
// clock.
func TestAClockAheadDoesNotShortenTheDeadline(t *testing.T) {
	const ahead = 1000 * time.Hour
	began := clocktest.Stepped(noon, 0)
	s := stateWith(active, "main c started")
	s.lastStatus.StartTime, s.pod.Spec.ActiveDeadlineSeconds = &metav1.Time{Time: began.Round(0)}, new(int64(5*3600))
	expectEffects(t, "a start with the clock ahead", s.armDeadline(clocktest.Stepped(began, ahead)), "wait 1h0m0s expired")
	expectEffects(t, "after the correction", s.deadlineExpired(s.armedDeadline, began.Add(time.Hour)), "wait 4h0m0s expired")
	*s.pod.Spec.ActiveDeadlineSeconds = 4 * 3600
	expectEffects(t, "a new limit after a step", s.armDeadline(clocktest.Stepped(began.Add(2*time.Hour), ahead)), "wait 2h0m0s expired")
	expectEffects(t, "at the limit", s.deadlineExpired(s.armedDeadline, clocktest.Stepped(began.Add(4*time.Hour), ahead)), "DeadlineExceeded, readCheckpoint")
}

// withDeadline returns a pod that started at noon, and whose timer of 30 s is set.
func withDeadline(p phase) *state {
	s := stateWith(p, "main c started")
	s.lastStatus.StartTime, s.pod.Spec.ActiveDeadlineSeconds = &metav1.Time{Time: noon}, new(int64(30))
	s.armDeadline(noon)
	return s
}

// The API allows no removal, but a restored snapshot can have an earlier spec.
func TestARemovedDeadlineDoesNotExpire(t *testing.T) {
	s := withDeadline(active)
	at := s.armedDeadline
	s.pod.Spec.ActiveDeadlineSeconds = nil
	expectEffects(t, "the removal", s.armDeadline(noon), "")
	expectEffects(t, "the earlier timer", s.deadlineExpired(at, at), "")
}

func TestADeadlineDoesNotRestartATermination(t *testing.T) {
	s := withDeadline(stopping)
	s.stopContainers(noon.Add(time.Minute), noon)
	expectEffects(t, "the timer", s.deadlineExpired(s.armedDeadline, s.armedDeadline), "DeadlineExceeded")
}
