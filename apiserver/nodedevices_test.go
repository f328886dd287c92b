package apiserver_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/loopback"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestANodeReachesOnlyItsOwnClaimsAndSlices(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	ctx, admin := t.Context(), s.Client("")
	for _, name := range []string{"n2", "n3"} { // each has a pod with a claim, and the slices of two drivers
		meta := metav1.ObjectMeta{Name: name}
		s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{pki.MachineAnnotation: "id"}}})
		must.Get(admin.ResourceV1().ResourceClaims("default").Create(ctx, &resourcev1.ResourceClaim{ObjectMeta: meta}, createOptions))(t)
		claimant := pod(name)
		claimant.Spec.NodeName = name
		claimant.Spec.ResourceClaims = []corev1.PodResourceClaim{{Name: "gpu", ResourceClaimName: &name}}
		must.Get(admin.CoreV1().Pods("default").Create(ctx, claimant, createOptions))(t)
		for _, driver := range []string{"gone.example", "running.example"} {
			must.Get(admin.ResourceV1().ResourceSlices().Create(ctx, &resourcev1.ResourceSlice{
				ObjectMeta: metav1.ObjectMeta{Name: name + "-" + driver},
				Spec:       resourcev1.ResourceSliceSpec{Driver: driver, NodeName: &name, Pool: resourcev1.ResourcePool{Name: name, ResourceSliceCount: 1}},
			}, createOptions))(t)
		}
	}
	who := &user.DefaultInfo{Name: "system:node:n2", UID: "id", Groups: []string{user.NodesGroup, user.AllAuthenticated}}
	node := must.Get(kubernetes.NewForConfig(loopback.Config(s.API.Handles, who, "test")))(t).ResourceV1()

	must.Get(node.ResourceClaims("default").Get(ctx, "n2", metav1.GetOptions{}))(t)
	if _, err := node.ResourceClaims("default").Get(ctx, "n3", metav1.GetOptions{}); !apierrors.IsForbidden(err) {
		t.Errorf("reading the claim of another node's pod: %v, want Forbidden", err)
	}
	wipe := func(selector string) error {
		return node.ResourceSlices().DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{FieldSelector: selector})
	}
	for _, selector := range []string{"", "spec.nodeName=n3", "spec.nodeName!=n2", "spec.driver=gone.example"} {
		if err := wipe(selector); !apierrors.IsForbidden(err) {
			t.Errorf("deleting the slices with %q: %v, want Forbidden", selector, err)
		}
	}
	if err := wipe("spec.nodeName=n2,spec.driver!=running.example"); err != nil {
		t.Fatal(err)
	}
	left := must.Get(admin.ResourceV1().ResourceSlices().List(ctx, metav1.ListOptions{}))(t).Items
	if len(left) != 3 || left[0].Name != "n2-running.example" {
		t.Errorf("the slices %v are left, want all but n2-gone.example", left)
	}
}
