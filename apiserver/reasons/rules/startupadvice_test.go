package rules

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A startupProbe is advised if the liveness probe may never have passed. Such a container runs for up to 38 seconds: 5
// + 3*10 + 1 for the probe, and a grace period of at least 2, although the pod specifies 0.
func TestStartupAdviceAllowsForTheMinimumGracePeriod(t *testing.T) {
	p := &corev1.Pod{Spec: corev1.PodSpec{TerminationGracePeriodSeconds: new(int64(0))}}
	c := &corev1.Container{LivenessProbe: &corev1.Probe{InitialDelaySeconds: 5, PeriodSeconds: 10, FailureThreshold: 3, TimeoutSeconds: 1}}
	for ranSeconds, want := range map[int64]bool{37: true, 47: false} {
		exit := &corev1.ContainerStateTerminated{StartedAt: metav1.Unix(0, 0), FinishedAt: metav1.Unix(ranSeconds, 0)}
		if got := startupAdvice(p, c, exit); (got != "") != want {
			t.Errorf("killed after %d s: got %q, want advice: %t", ranSeconds, got, want)
		}
	}
}
