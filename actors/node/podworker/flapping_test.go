package podworker

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// In a history, each letter is a status, a minute after the previous one: r is ready, n is not ready, and + is not
// ready after a restart of the container.
func TestAPodFlapsAfterThreeLossesOfReadinessInTenMinutes(t *testing.T) {
	for history, want := range map[string]bool{
		"rnrnrnr":       true,
		"rnrnr":         false,
		"nnnnr":         false,
		"rnrnrnrrrrr":   true,
		"rnrnrnrrrrrr":  false,
		"rnrnr+rnr":     false,
		"rnrnr+rnrnrnr": true,
	} {
		var f flaps
		now, restarts := noon, int32(0)
		for _, step := range history {
			now = now.Add(time.Minute)
			ready := corev1.ConditionFalse
			switch step {
			case 'r':
				ready = corev1.ConditionTrue
			case '+':
				restarts++
			}
			f.observe(&corev1.PodStatus{
				Conditions:        []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}},
				ContainerStatuses: []corev1.ContainerStatus{{RestartCount: restarts}},
			}, now)
		}
		if got := f.isFlapping(now); got != want {
			t.Errorf("%s: flapping is %t, want %t", history, got, want)
		}
	}
}
