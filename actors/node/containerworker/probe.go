package containerworker

import (
	"time"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// hasProbe reports whether the current container has a probe, from its spec or from its image.
func (s *state) hasProbe(kind pod.ProbeKind) bool {
	return pod.ProbeOf(s.spec, kind) != nil || kind == pod.Readiness && s.observed.Healthcheck != nil
}

// probeResult applies the verdict of a probe.
func (s *state) probeResult(m pod.Health, now time.Time) []effect {
	if !s.phase.isRunning() || m.ID != s.id() || !s.hasProbe(m.Kind) {
		return nil
	}
	wasStarted, wasReady := *s.status.Started, s.status.Ready
	switch {
	case m.Kind == pod.Readiness:
		s.setReadiness(wasStarted, m.Healthy)
	case m.Kind == pod.Startup && m.Healthy:
		s.setReadiness(true, !s.hasProbe(pod.Readiness)) // started, and ready unless a readiness probe must pass first
	case m.Healthy || s.termination.goal != keepRunning:
		return nil
	default:
		return s.restartUnhealthy(m.Kind, now)
	}
	if *s.status.Started == wasStarted && s.status.Ready == wasReady {
		return nil
	}
	return []effect{reportStatus{}}
}

// restartUnhealthy stops a container whose liveness or startup probe failed. exited decides whether it restarts.
func (s *state) restartUnhealthy(kind pod.ProbeKind, now time.Time) []effect {
	why, grace := pod.Unhealthy(s.pod, s.spec, kind)
	return append([]effect{reportStatus{}}, s.stopForRestart(stopUnhealthy, grace, now, why)...)
}
