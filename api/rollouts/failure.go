package rollouts

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Failure returns an error if the latest rollout of a workload has failed. It recognizes an exceeded deadline and
// a pending rollback only in an [*appsv1.Deployment]. kind is how the error refers to the workload.
func Failure(kind string, workload metav1.Object) error {
	name := workload.GetName()
	if r := RollbackOf(workload); r != nil && r.Generation == workload.GetGeneration() {
		return fmt.Errorf("%s %q was rolled back because %s", kind, name, r.Cause)
	}
	d, ok := workload.(*appsv1.Deployment)
	if !ok || d.Status.ObservedGeneration < d.Generation {
		return nil
	}
	for _, c := range d.Status.Conditions {
		if c.Type != appsv1.DeploymentProgressing || c.Reason != "ProgressDeadlineExceeded" {
			continue
		}
		if cause, ok := RollbackCause(c.Message); ok {
			return fmt.Errorf("%s %q is being rolled back because %s", kind, name, cause)
		}
		return fmt.Errorf("%s %q exceeded its progress deadline", kind, name)
	}
	return nil
}
