package probe

import (
	"errors"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/probetext"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Why implements [why.Teller].
func (p *probe) Why(api.Key) *messages.Reason {
	if p.state.spec == nil {
		return nil
	}
	return why.OfContainer(p.state.target.Container.Name, p.state.reason(p.work.Now()))
}

// normalStart is how long an app can take to pass its readiness probe for the first time.
const normalStart = 90 * time.Second

// startBudget returns for how long after its first attempt a probe is expected to fail.
func startBudget(kind pod.ProbeKind, spec *corev1.Probe) time.Duration {
	period := seconds(max(spec.PeriodSeconds, spec.TimeoutSeconds))
	if kind == pod.Startup {
		return period * time.Duration(spec.FailureThreshold)
	}
	return max(normalStart, period)
}

func (s *state) reason(now time.Time) *messages.Reason {
	kind := strings.ToLower(string(s.kind))
	var diskStall interface{ DiskStalled() }
	switch {
	case errors.As(s.stall, &diskStall):
		r := why.Waiting(catalog.ProbePending, "has no result from its %s probe, because its output is waiting for the node's disk", kind)
		return why.Since(r, time.Time{}, s.nextAttempt)
	case s.stall != nil: // an earlier failure may be over
		r := why.Waiting(catalog.RuntimeUnavailable, "has no result from its %s probe, because the container runtime does not respond", kind)
		return why.Since(r, time.Time{}, s.nextAttempt)
	case !s.failingSince.IsZero():
		r := why.Stuck(catalog.ProbeFailed, "is failing its %s probe%s", kind, probetext.Failure(s.lastFailure, s.body))
		if now.Before(s.startingUntil) {
			r = why.Hint(r)
		}
		return why.Since(why.As(probetext.Classify(s.lastFailure), r), s.failingSince, s.nextAttempt)
	case s.lastOutcome == "":
		return why.Since(why.Waiting(catalog.ProbePending, "has no result from its %s probe yet", kind), time.Time{}, s.nextAttempt)
	case s.streak < s.threshold():
		return why.Since(why.Waiting(catalog.ProbePending, "has passed its %s probe %s, and needs %d consecutive successes", kind, times(s.streak), s.threshold()), time.Time{}, s.nextAttempt)
	}
	return why.Done("is passing its %s probe", kind)
}

func times(n int32) string { return why.Count(int(n), "time") }
