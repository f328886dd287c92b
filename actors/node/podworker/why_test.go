package podworker

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A container that fails its liveness probe stays ready until it exits, which it may never do.
func TestAReadyPodRefersToAContainerThatIsBeingStopped(t *testing.T) {
	s := stateWith(active, "main a started", "main b started")
	s.lastStatus.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	if got := s.blockingChildren(); len(got) > 0 || s.reason().Code != catalog.OK {
		t.Errorf("got %v and the children %q, want OK and none", s.reason(), got)
	}
	s.children["b"].report.Ending = true
	if got := s.blockingChildren(); !slices.Equal(got, []string{"b"}) || s.reason().Code != catalog.Restarting {
		t.Errorf("got %v and the children %q, want Restarting and b", s.reason(), got)
	}
}

// A hung app fails both probes, and can take its whole grace period to stop.
func TestAFailingReadinessProbeStaysACauseWhileItsContainerIsStopped(t *testing.T) {
	s := stateWith(active, "main a started")
	s.probes = []*prober{{name: "a.readiness", container: &s.pod.Spec.Containers[0], kind: pod.Readiness, current: &pod.Examine{}}}
	if got := s.blockingChildren(); !slices.Equal(got, []string{"a.readiness"}) {
		t.Errorf("got the children %q, want the probe", got)
	}
	s.children["a"].report.Ending = true
	if got := s.blockingChildren(); !slices.Equal(got, []string{"a", "a.readiness"}) {
		t.Errorf("got the children %q during the stop, want the container and the probe", got)
	}
}
