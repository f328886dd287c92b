package compose

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// "up" scales a service without a restart policy to zero if its container has finished. A server also exits with
// code 0 when its node shuts down, so that exit must not count while the server is starting again.
func TestAnEarlierCleanExitDoesNotFinishAContainer(t *testing.T) {
	exited := func(code int32) corev1.ContainerState {
		return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code}}
	}
	waiting := func(reason string) corev1.ContainerState {
		return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}}
	}
	for name, c := range map[string]struct {
		previous, current corev1.ContainerState
		want              bool
	}{
		"has just succeeded":    {current: exited(0), want: true},
		"succeeds repeatedly":   {exited(0), waiting("CrashLoopBackOff"), true},
		"fails repeatedly":      {exited(1), waiting("CrashLoopBackOff"), false},
		"is starting again":     {exited(0), waiting("ContainerCreating"), false},
		"cannot pull its image": {exited(0), waiting("ImagePullBackOff"), false},
	} {
		if got := hasFinished(corev1.ContainerStatus{LastTerminationState: c.previous, State: c.current}); got != c.want {
			t.Errorf("a container that %s: finished is %t", name, got)
		}
	}
}
