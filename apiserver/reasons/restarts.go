package reasons

import (
	"time"

	corev1 "k8s.io/api/core/v1"
)

const (
	repeatWindow = time.Hour // two restarts within it are a repetition
	minStableRun = 2 * time.Minute
)

// keepsRestarting reports whether a container's last run both began and ended with a restart, and
// the current run has not yet lasted clearly longer.
func keepsRestarting(c *corev1.ContainerStatus, now time.Time) bool {
	exit := lastExit(c)
	if exit == nil || c.RestartCount < 2 {
		return false
	}
	var ran time.Duration
	if exit.StartedAt.Unix() > 0 { // a container that failed to start has no such time
		ran = exit.FinishedAt.Sub(exit.StartedAt.Time)
	}
	stable := c.State.Running != nil && now.Sub(c.State.Running.StartedAt.Time).Abs() >= max(minStableRun, 2*ran)
	return ran < repeatWindow && !stable
}
