package convert

import (
	"cmp"
	"math"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

// setHealthcheck adds only a readiness probe, because Docker never kills an unhealthy container.
func (s *service) setHealthcheck() {
	check := ptr.Deref(s.config.HealthCheck, types.HealthCheckConfig{})
	switch {
	case check.Disable, len(check.Test) > 0 && check.Test[0] == "NONE":
	case len(check.Test) == 0:
		s.pod.Annotations[dockercompat.HealthcheckAnnotation] = s.name
		if check.Retries != nil || cmp.Or(check.Interval, check.Timeout, check.StartPeriod, check.StartInterval) != nil {
			s.warnf("healthcheck", "the image's check runs with the image's timings; add test to use yours")
		}
	case len(check.Test) == 1:
		s.failf("healthcheck.test", "has no command; add one after %s", check.Test[0])
	default:
		s.setProbe(check)
	}
}

func (s *service) setProbe(check types.HealthCheckConfig) {
	command := check.Test[1:]
	if check.Test[0] == "CMD-SHELL" {
		command = append([]string{"/bin/sh", "-c"}, command...)
	}
	interval := durationOr(check.Interval, 30*time.Second)
	timeout := durationOr(check.Timeout, 30*time.Second)
	startPeriod := durationOr(check.StartPeriod, 0)
	retries := time.Duration(cmp.Or(ptr.Deref(check.Retries, 0), 3))
	// Docker checks more often during the start period. A probe has one period, so it takes the shorter one,
	// and tolerates failures for the same time.
	period := interval
	if startPeriod > 0 {
		period = min(interval, durationOr(check.StartInterval, 10*time.Second))
	}
	if period < interval {
		s.warnf("healthcheck", "keeps running every %s after start_period; if that is too often, set start_interval to %s, or remove start_period", period, interval)
	}
	s.container.ReadinessProbe = &corev1.Probe{
		ProbeHandler:     corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: escape(command)}},
		PeriodSeconds:    seconds(period),
		TimeoutSeconds:   seconds(timeout),
		FailureThreshold: int32(min(retries*interval/period, math.MaxInt32)),
	}
	s.result.UnhealthyAfter = startPeriod + retries*(interval+timeout)
}

func durationOr(d *types.Duration, fallback time.Duration) time.Duration {
	return cmp.Or(time.Duration(ptr.Deref(d, 0)), fallback)
}
