package controltest_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
)

// A write of the scheduler would conflict with the client that sets resourceClaimStatuses.
func TestAPodIsNotWrittenUntilItsClaimsAreNamed(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNode(w, "n1", "4", nil)
		w.Create(podWithCPU("p", "", func(s *corev1.PodSpec) {
			s.ResourceClaims = []corev1.PodResourceClaim{{Name: "gpu", ResourceClaimTemplateName: new("missing")}}
		}))
		if got := schedulingStatus(w, "p"); got != "" {
			t.Errorf("the scheduler has reported %q, want no condition", got)
		}
		if got, want := w.Why(podKey("p")), `resourceclaimtemplate "missing" not found`; !strings.Contains(got, want) {
			t.Errorf("why says %q, want %q", got, want)
		}
		controltest.Update(w, podKey("p"), func(p *corev1.Pod) { // no claim is needed
			p.Status.ResourceClaimStatuses = []corev1.PodResourceClaimStatus{{Name: "gpu"}}
		})
		if node := nodeOf(w, "p"); node != "n1" {
			t.Errorf("the pod is on %q, want n1", node)
		}
	})
}
