package reasons_test

import (
	"fmt"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/messages"
)

// The leader's periodic check for problems examines 1000 objects, and the list of "troupe why" has 50 rows. noisy has
// enough failing ReplicaSets to fill both. w.says sets a controller's report in the fake cluster (problems_test.go).
func TestOneNamespaceDoesNotDisplaceAnother(t *testing.T) {
	w := newWatched()
	for i, namespace := range append(slices.Repeat([]string{"noisy"}, 1100), "quiet") {
		set := &appsv1.ReplicaSet{ObjectMeta: meta(namespace, fmt.Sprint("web-", i)), Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(1))}}
		w.objects = append(w.objects, set)
		w.says[api.KeyOf(set)] = why.Stuck("FailedCreate", "cannot create a pod")
	}
	s := w.serve(t)

	problems := checkProblems(t, s).Problems
	hasQuiet := slices.ContainsFunc(problems, func(p problem.Problem) bool { return p.Object.Namespace == "quiet" })
	if !hasQuiet || len(problems) != 999 { // the cluster itself takes one place
		t.Errorf("the first check has %d problems, want 999; it includes the other namespace: %t", len(problems), hasQuiet)
	}

	list, err := s.ListReasons(t.Context(), &messages.ListReasons{})
	if err != nil {
		t.Fatal(err)
	}
	hasQuiet = slices.ContainsFunc(list.Reasons, func(r *messages.Reason) bool { return r.Namespace == "quiet" })
	if !hasQuiet || len(list.Reasons) != 50 {
		t.Errorf("the list has %d objects, want 50; it includes the other namespace: %t", len(list.Reasons), hasQuiet)
	}
}
