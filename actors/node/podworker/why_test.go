package podworker

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/catalog"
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
