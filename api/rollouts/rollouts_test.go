package rollouts_test

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/troupe-sh/troupe/api/rollouts"
)

// Check validates Troupe's rollout annotations on a workload: two booleans and a duration. err is a part of the
// expected error, or empty for none.
func TestCheck(t *testing.T) {
	for name, c := range map[string]struct {
		workload map[string]string
		err      string
	}{
		"valid":       {workload: map[string]string{rollouts.RollbackAnnotation: "true", rollouts.RestartAnnotation: "false"}},
		"not boolean": {workload: map[string]string{rollouts.RestartAnnotation: "yes"}, err: `"true", "false"`},
		"no unit":     {workload: map[string]string{rollouts.DeadlineAnnotation: "600"}, err: "such as 90s"},
	} {
		d := &appsv1.Deployment{}
		d.Annotations = c.workload
		errs := rollouts.Check(d)
		if (len(errs) > 0) != (c.err != "") || !strings.Contains(fmt.Sprint(errs), c.err) {
			t.Errorf("%s: errors %v, want %q", name, errs, c.err)
		}
	}
}
