package controltest_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
)

// The first node satisfies the selector. The second node's device lacks the attribute, which is an error.
func TestASelectorErrorOnOneNodeKeepsThePodPending(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		const driver = "gpu.example.com"
		for node, attribute := range map[string]resourcev1.QualifiedName{"n1": "fast", "n2": "slow"} {
			addNode(w, node, "4", nil)
			attributes := map[resourcev1.QualifiedName]resourcev1.DeviceAttribute{attribute: {BoolValue: new(true)}}
			w.Put(&resourcev1.ResourceSlice{ObjectMeta: metav1.ObjectMeta{Name: node}, Spec: resourcev1.ResourceSliceSpec{
				Driver: driver, NodeName: &node, Pool: resourcev1.ResourcePool{Name: node, ResourceSliceCount: 1},
				Devices: []resourcev1.Device{{Name: "gpu", Attributes: attributes}},
			}})
		}
		w.Put(&resourcev1.DeviceClass{ObjectMeta: metav1.ObjectMeta{Name: "fast"}, Spec: resourcev1.DeviceClassSpec{
			Selectors: []resourcev1.DeviceSelector{{CEL: &resourcev1.CELDeviceSelector{Expression: `device.attributes["` + driver + `"].fast`}}},
		}})
		claim := &resourcev1.ResourceClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "gpu"}}
		claim.Spec.Devices.Requests = []resourcev1.DeviceRequest{{Name: "gpu", Exactly: &resourcev1.ExactDeviceRequest{DeviceClassName: "fast"}}}
		w.Put(claim)
		w.Create(podWithCPU("p", "", func(s *corev1.PodSpec) {
			s.ResourceClaims = []corev1.PodResourceClaim{{Name: "gpu", ResourceClaimName: &claim.Name}}
		}))
		if node := nodeOf(w, "p"); node != "" {
			t.Fatalf("the pod is on %s, want it pending", node)
		}
		for _, got := range []string{schedulingStatus(w, "p"), w.Why(podKey("p"))} {
			if !strings.Contains(got, "CEL runtime error") {
				t.Errorf("got %q, want the selector's error", got)
			}
		}
	})
}
