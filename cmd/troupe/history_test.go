package main

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
)

// "troupe history" lists an object's latest changes. The pod's creation is followed by 20 status updates, so it is not
// among the latest five. --spec skips status updates, and must look far enough back to find it.
func TestHistoryFindsSpecChangesBeforeStatusUpdates(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, nil)
	p := s.Must(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "x"}}},
	}).DeepCopyObject().(*corev1.Pod)
	for i := range 20 {
		p = p.DeepCopy()
		p.Status.Message = fmt.Sprint(i)
		s.Change(command.Change{Op: command.Status, Key: api.KeyOf(p), Object: p, UID: p.UID})
	}
	if r := troupe(t, s.Socket, "", "history", "pod/web", "--limit", "5"); strings.Contains(r.out, "created") || strings.Count(r.out, "status") != 5 {
		t.Fatalf("want only the latest five status changes:\n%s%s", r.out, r.err)
	}
	r := troupe(t, s.Socket, "", "history", "pod/web", "--spec", "--limit", "5")
	r.has(t, "created")
	if r.err != "" || strings.Contains(r.out, "status") {
		t.Errorf("want no status changes and no errors: %s%s", r.out, r.err)
	}
}
