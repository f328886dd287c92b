package sdk

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A condition's type is compared without regard to case. An empty want means that the condition is met.
func TestUnmetCondition(t *testing.T) {
	status := appsv1.DeploymentStatus{ObservedGeneration: 1, Conditions: []appsv1.DeploymentCondition{
		{Type: "Available", Status: "True", LastTransitionTime: metav1.Unix(1, 0)},
		{Type: "Progressing", Status: "False", Reason: "Slow", Message: "timed out"},
	}}
	for _, c := range []struct {
		generation      int64
		condition, want string
	}{
		{1, "available", ""},
		{2, "Available", "condition Available describes generation 1, not 2"},
		{1, "Progressing", `condition Progressing is False (reason "Slow", message "timed out")`},
		{1, "Ready", `condition "Ready" is not among [Available=True Progressing=False]`},
	} {
		deployment := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Generation: c.generation}, Status: status}
		if got, err := unmetCondition(deployment, c.condition); got != c.want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", c.condition, got, err, c.want)
		}
	}
}
