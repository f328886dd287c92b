package pod

import (
	"math"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Docker's defaults for a HEALTHCHECK.
const (
	healthcheckSeconds = 30 // both the interval and the timeout
	healthcheckRetries = 3
)

// healthcheck returns the image's HEALTHCHECK if it is to be c's readiness probe.
func healthcheck(p *corev1.Pod, c *corev1.Container, image container.Image) *container.Healthcheck {
	if c.ReadinessProbe != nil || !dockercompat.UsesHealthcheck(p.Annotations, c.Name) {
		return nil
	}
	return image.Healthcheck
}

// ImageProbe converts a HEALTHCHECK, which may be nil, to a readiness probe. That needs no start period, because a
// container is not ready before its first success anyway.
func ImageProbe(h *container.Healthcheck) *corev1.Probe {
	if h == nil {
		return nil
	}
	exec := &corev1.ExecAction{}
	for _, word := range h.Command {
		exec.Command = append(exec.Command, strings.ReplaceAll(word, "$", "$$")) // a probe expands $(NAME)
	}
	seconds := func(d time.Duration) int32 { return positiveOr(math.Ceil(d.Seconds()), healthcheckSeconds) }
	return &corev1.Probe{
		ProbeHandler:  corev1.ProbeHandler{Exec: exec},
		PeriodSeconds: seconds(h.Interval), TimeoutSeconds: seconds(h.Timeout),
		SuccessThreshold: 1, FailureThreshold: positiveOr(float64(h.Retries), healthcheckRetries),
	}
}

func positiveOr(n float64, fallback int32) int32 {
	if n <= 0 {
		return fallback
	}
	return int32(min(n, math.MaxInt32))
}
