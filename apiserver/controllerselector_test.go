package apiserver_test

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/kubescheme"
)

// If a webhook relabels a controller's pod so that the selector misses it, the controller would create pods forever.
// s.Admit is the admission of controllers' writes; users are not restricted.
func TestAControllersNewPodMustMatchItsSelector(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	name := metav1.ObjectMeta{Namespace: "default", Name: "web"}
	selector := &metav1.LabelSelector{MatchLabels: map[string]string{"tier": "front"}}
	for _, owner := range []api.Object{
		&corev1.ReplicationController{ObjectMeta: name, Spec: corev1.ReplicationControllerSpec{Selector: selector.MatchLabels}},
		&appsv1.ReplicaSet{ObjectMeta: name, Spec: appsv1.ReplicaSetSpec{Selector: selector}},
		&appsv1.DaemonSet{ObjectMeta: name, Spec: appsv1.DaemonSetSpec{Selector: selector}},
		&batchv1.Job{ObjectMeta: name, Spec: batchv1.JobSpec{Selector: selector}},
	} {
		owner = s.Change(command.Change{Op: command.Create, Key: api.KeyOf(owner), Object: owner})
		kind := api.KindOf(owner).GroupVersionKind
		p := pod(strings.ToLower(kind.Kind))
		p.Namespace, p.OwnerReferences = "default", []metav1.OwnerReference{*metav1.NewControllerRef(owner, kind)}
		kubescheme.Scheme.Default(p)
		rejections := func(tier string) []command.Result {
			p.Labels = map[string]string{"tier": tier}
			_, _, results := s.Admit(t.Context(), []command.Change{{Op: command.Create, Key: api.KeyOf(p), Object: p}})
			return results
		}
		if got := rejections("front"); len(got) > 0 {
			t.Errorf("%s: a matching pod was rejected: %v", kind.Kind, got[0].Err)
		}
		if got := rejections("back"); len(got) != 1 || !strings.Contains(got[0].Err.Error(), `selector "tier=front" of `+kind.Kind) {
			t.Errorf("%s: a relabelled pod got %v, want an error that names the selector", kind.Kind, got)
		}
		if _, err := s.Client("").CoreV1().Pods("default").Create(t.Context(), p, createOptions); err != nil {
			t.Errorf("%s: a user's own pod was rejected: %v", kind.Kind, err)
		}
	}
}
