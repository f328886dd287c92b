package kubectl

import (
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/kubectl/pkg/polymorphichelpers"
)

// With this annotation, Troupe rolls a failed Deployment back. "rollout status" must then report the cause from the
// condition, instead of kubectl's generic deadline error. The 0 for Status means any revision.
func TestRolloutStatusNamesTheCauseOfAPendingRollback(t *testing.T) {
	var d unstructured.Unstructured
	if err := d.UnmarshalJSON([]byte(`{"apiVersion": "apps/v1", "kind": "Deployment",
		"metadata": {"name": "web", "annotations": {"troupe.sh/rollback-on-failure": "true"}},
		"status": {"conditions": [{"type": "Progressing", "reason": "ProgressDeadlineExceeded", "message": "Rolling back because c keeps crashing"}]}}`)); err != nil {
		t.Fatal(err)
	}
	_, _, err := rollbackViewer{&polymorphichelpers.DeploymentStatusViewer{}, "deployment"}.Status(&d, 0)
	if err == nil || !strings.Contains(err.Error(), "rolled back because c keeps crashing") {
		t.Errorf("got %v, want an error with the cause of the rollback", err)
	}
}
