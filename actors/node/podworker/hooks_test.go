package podworker

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestOnlyAPostStartHookOrdersMainContainers(t *testing.T) {
	s := scene(active, "main a silent", "main b silent", "main hook silent", "main d silent", "main adopted started")
	s.pod.Spec.Containers[2].Lifecycle = &corev1.Lifecycle{PostStart: &corev1.LifecycleHandler{}}
	for _, step := range []struct{ want, thenStarts string }{
		{"enter a, enter b, enter adopted", "b"}, {"", "a"}, {"enter hook", "hook"}, {"enter d", "d"},
	} {
		if got := line(s.startEligible()); got != step.want {
			t.Errorf("before %s has started: got %q, want %q", step.thenStarts, got, step.want)
		}
		s.children[step.thenStarts].report = reportOf("started")
	}
}
