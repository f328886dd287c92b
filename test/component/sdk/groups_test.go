package sdk_test

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/sdk"
)

// The SDK handles kinds of named API groups like those of the core group.
func TestObjectsOfNamedGroups(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	ctx := t.Context()
	deployments := sdk.For[*appsv1.Deployment](c).Namespace("default")
	labels := map[string]string{"app": "web"}
	must.Get(deployments.Create(ctx, &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec: appsv1.DeploymentSpec{
			Replicas: ptr.To(int32(2)), Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: pod("web").Spec},
		},
	}, metav1.CreateOptions{}))(t)
	scale := must.Get(deployments.Scale(ctx, "web"))(t)
	scale.Spec.Replicas = 5
	must.Get(deployments.UpdateScale(ctx, scale, metav1.UpdateOptions{}))(t)
	if got := must.Get(deployments.Get(ctx, "web", metav1.GetOptions{}))(t); *got.Spec.Replicas != 5 || got.Generation != 2 {
		t.Errorf("%d replicas, generation %d; want 5 and 2", *got.Spec.Replicas, got.Generation)
	}

	service := must.Get(sdk.For[*corev1.Service](c).Namespace("default").Create(ctx, &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec:       corev1.ServiceSpec{Selector: labels, Ports: []corev1.ServicePort{{Port: 80}}},
	}, metav1.CreateOptions{}))(t)
	if service.Spec.ClusterIP == "" || service.Spec.ClusterIP == "0.0.0.0" {
		t.Errorf("got the cluster IP %q, want an allocated one", service.Spec.ClusterIP)
	}
	endpoints := sdk.For[*discoveryv1.EndpointSlice](c).Namespace("default")
	must.Get(endpoints.Create(ctx, &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{Name: "web-1", Labels: map[string]string{discoveryv1.LabelServiceName: "web"}}, AddressType: discoveryv1.AddressTypeIPv4,
		Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"192.0.2.1"}}},
	}, metav1.CreateOptions{}))(t)
	for event, err := range endpoints.Watch(ctx, metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=web"}) {
		if err != nil || event.Object.Endpoints[0].Addresses[0] != "192.0.2.1" {
			t.Errorf("got the event %+v, %v; want the EndpointSlice", event, err)
		}
		break
	}
}
