package apiserver_test

import (
	"testing"

	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
)

// The journal indexes spec.nodeName only for pods.
func TestResourceSlicesAreListedByNode(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), startAPIServer(t).Client("").ResourceV1().ResourceSlices()
	for _, node := range []string{"n1", "n2"} {
		must.Get(client.Create(ctx, &resourcev1.ResourceSlice{
			ObjectMeta: metav1.ObjectMeta{Name: node},
			Spec:       resourcev1.ResourceSliceSpec{Driver: "gpu.example", NodeName: &node, Pool: resourcev1.ResourcePool{Name: node, ResourceSliceCount: 1}},
		}, createOptions))(t)
	}
	found := must.Get(client.List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=n2"}))(t).Items
	if len(found) != 1 || found[0].Name != "n2" {
		t.Errorf("got %v, want only the slice of n2", found)
	}
}
