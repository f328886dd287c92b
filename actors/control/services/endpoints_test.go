package services

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"fmt"
	"math/rand/v2"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	kubeendpoints "k8s.io/kubernetes/pkg/api/v1/endpoints"

	"github.com/troupe-sh/troupe/api"
)

// For random pods, subsets must equal what Kubernetes' RepackSubsets makes of each pod's own subsets.
func TestSubsetsAreAsKubernetesPacksThem(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	ports := []corev1.ServicePort{
		{Name: "a", Protocol: corev1.ProtocolTCP, TargetPort: intstr.FromString("web")},
		{Name: "b", Protocol: corev1.ProtocolUDP, TargetPort: intstr.FromInt32(53)},
		{Name: "c", Protocol: corev1.ProtocolTCP, TargetPort: intstr.FromInt32(90), AppProtocol: new("h2c")},
	}
	sizes := map[int]int{}
	for round := range 500 {
		svc := &corev1.Service{Spec: corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Ports: ports[:random.IntN(4)]}}
		var backends []*backend
		var perPod []corev1.EndpointSubset
		for i := range random.IntN(5) {
			ready := []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionFalse}[random.IntN(2)]
			port := corev1.ContainerPort{Name: []string{"web", "web", "other"}[random.IntN(3)], ContainerPort: 80 + random.Int32N(2), Protocol: corev1.ProtocolTCP}
			p := &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint(i), UID: types.UID(fmt.Sprint(i))},
				Spec:       corev1.PodSpec{Containers: []corev1.Container{{Ports: []corev1.ContainerPort{port}}}},
				Status:     corev1.PodStatus{PodIP: fmt.Sprint("10.0.0.", random.IntN(12)), Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}}},
			}
			b := newBackend(svc, p, "")
			backends, perPod = append(backends, b), append(perPod, subsets(svc, []*backend{b})...)
		}
		got, want := &corev1.Endpoints{Subsets: subsets(svc, backends)}, &corev1.Endpoints{Subsets: kubeendpoints.RepackSubsets(perPod)}
		if sizes[len(got.Subsets)]++; !api.Same(got, want) {
			t.Fatalf("round %d: %v, want %v", round, got, want)
		}
	}
	if sizes[1] == 0 || sizes[2] == 0 {
		t.Errorf("rounds by number of subsets: %v, want some with 1 and some with 2", sizes)
	}
}
