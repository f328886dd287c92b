package rollouts

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A crash loop triggers an automatic rollback. A high restart count alone must not, if the last run was longer than 10
// minutes (stableRun).
func TestAnExitAfterALongRunIsNoCrashLoop(t *testing.T) {
	start := metav1.Unix(1_700_000_000, 0)
	for ranFor, fails := range map[time.Duration]bool{time.Second: true, 24 * time.Hour: false} {
		exit := &corev1.ContainerStateTerminated{ExitCode: 1, StartedAt: start, FinishedAt: metav1.NewTime(start.Add(ranFor))}
		status := corev1.ContainerStatus{RestartCount: maxExits, State: corev1.ContainerState{Terminated: exit}}
		if got := detectCrashLoop(&corev1.Pod{}, status); (got != nil) != fails {
			t.Errorf("after a run of %s: got %+v, want a crash loop: %t", ranFor, got, fails)
		}
	}
}
