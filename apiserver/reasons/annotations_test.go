package reasons_test

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/messages"
)

// backup-schedule belongs on a PVC, which is a warning. The unknown annotation colour is only a note, and the
// ReplicaSet's inherited copies are not reported again. If the Deployment fails for another reason, both are notes.
// serve (inquiry_test.go) takes the resources that the user can read, the controllers' reports by object name, and the
// objects.
func TestAMisplacedAnnotationIsOneProblem(t *testing.T) {
	d := &appsv1.Deployment{ObjectMeta: meta("team", "db"), Spec: appsv1.DeploymentSpec{Replicas: new(int32)}}
	d.Annotations = map[string]string{"troupe.sh/backup-schedule": "@daily", "troupe.sh/colour": "red"}
	set := &appsv1.ReplicaSet{ObjectMeta: meta("team", "db-1"), Spec: appsv1.ReplicaSetSpec{Replicas: new(int32)}}
	set.Annotations, set.OwnerReferences = d.Annotations, []metav1.OwnerReference{*metav1.NewControllerRef(d, appsv1.SchemeGroupVersion.WithKind("Deployment"))}

	list, err := serve(t, []string{"*"}, nil, d, set).ListReasons(t.Context(), &messages.ListReasons{Namespace: "team"})
	if err != nil || len(list.Reasons) != 1 {
		t.Fatalf("got %v, %v; want one reason", list, err)
	}
	if r := list.Reasons[0]; r.Severity != messages.Severity_SEVERITY_WARNING || r.Code != "AnnotationIgnored" || len(r.Notes) != 1 || !strings.Contains(flatten(r), "PersistentVolumeClaim") {
		t.Error(r)
	}
	failing := serve(t, []string{"*"}, map[string]*messages.Reason{"db": why.Stuck("Test", "fails")}, d)
	r, err := failing.GetReason(t.Context(), &messages.GetReason{Resource: "deployments.apps", Namespace: "team", Name: "db"})
	if err != nil || len(r.Causes) != 0 || len(r.Notes) != 2 {
		t.Errorf("an annotation is not the cause of another problem: %v, %v", r, err)
	}
}
