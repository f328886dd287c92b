package probe

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// "troupe why" treats a failing probe as a mere hint while the app starts: for 90 s with a readiness probe that has
// never passed, and for a startup probe's own budget. examine (state_test.go) sets that to three periods of 10 s, for a
// container that started at noon.
func TestFailuresDuringANormalStartAreNoProblem(t *testing.T) {
	for _, c := range []struct {
		kind            pod.ProbeKind
		after           time.Duration
		passed, problem bool
	}{
		{pod.Readiness, 89 * time.Second, false, false},
		{pod.Readiness, 91 * time.Second, false, true},
		{pod.Readiness, time.Second, true, true},
		{pod.Startup, 29 * time.Second, false, false},
		{pod.Startup, 31 * time.Second, false, true},
	} {
		var s state
		s.start(examine(c.kind), noon)
		if c.passed {
			s.recordResult(pod.Answer{Outcome: pod.Passed}, noon)
		}
		s.recordResult(pod.Answer{Outcome: pod.Failed}, noon)
		if r := s.reason(noon.Add(c.after)); (r.Severity > messages.Severity_SEVERITY_INFO) != c.problem {
			t.Errorf("%+v: got %v, want the severity that the case specifies", c, r)
		}
	}
}

// An app's output can contain secrets. Only users with permission to read logs see a part that is marked as a log, and
// the others get its Fallback.
func TestWhatTheAppWroteIsMarkedAsOutput(t *testing.T) {
	for _, a := range []pod.Answer{{Output: "hunter2: connection refused"}, {Output: "HTTP probe failed with statuscode: 503", Body: "hunter2"}} {
		var s state
		s.recordResult(a, noon)
		r := s.reason(noon)
		for _, p := range r.Parts {
			if strings.Contains(p.Text, "hunter2") != phrase.IsLog(p) || strings.Contains(p.Fallback, "hunter2") || !strings.Contains(r.Text, "hunter2") {
				t.Errorf("%+v: got %v, want the app's output only in parts that are marked as logs", a, r)
			}
		}
	}
}

func TestAStalledRuntimeIsNotReportedAsAFailingProbe(t *testing.T) {
	s, now := begun(examine(pod.Liveness))
	const cause = "the container runtime does not respond"
	s.recordResult(pod.Answer{Outcome: pod.Unknown, Err: container.ErrGone}, now)
	if r := s.reason(now); !strings.Contains(r.Text, cause) {
		t.Errorf("during the stall: got %q, want %q", r.Text, cause)
	}
	s.recordResult(pod.Answer{Outcome: pod.Passed}, now)
	if r := s.reason(now); strings.Contains(r.Text, cause) {
		t.Errorf("after the stall: got %q, want no mention of the runtime", r.Text)
	}
}

func TestAStallHidesAnEarlierFailure(t *testing.T) {
	s, now := begun(examine(pod.Readiness))
	s.recordResult(pod.Answer{Outcome: pod.Failed}, now)
	s.recordResult(pod.Answer{Outcome: pod.Unknown, Err: container.ErrGone}, now)
	if r := s.reason(now); r.Code != "RuntimeUnavailable" {
		t.Errorf("got %v, want RuntimeUnavailable", r)
	}
}

type diskStall struct{ error }

func (diskStall) DiskStalled() {}

func TestAStalledDiskIsNotBlamedOnTheRuntime(t *testing.T) {
	s := state{kind: pod.Liveness}
	s.recordResult(pod.Answer{Err: errors.Join(container.ErrGone, diskStall{errors.New("stalled")})}, time.Now())
	if r := s.reason(time.Now()); r.Code != "ProbePending" || !strings.Contains(r.String(), "disk") {
		t.Errorf("got %v, want ProbePending because of the disk", r)
	}
}
