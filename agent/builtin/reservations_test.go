package builtin_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/internal/reservation"
)

func composeMeta(namespace string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: "web", Labels: map[string]string{composelabels.ManagedBy: composelabels.Manager}}
}

func ingressFor(namespace, host string) *networkingv1.Ingress {
	return &networkingv1.Ingress{ObjectMeta: composeMeta(namespace), Spec: networkingv1.IngressSpec{IngressClassName: new("troupe"), Rules: []networkingv1.IngressRule{{Host: host}}}}
}

func balancerFor(namespace string, port int32) *corev1.Service {
	return &corev1.Service{ObjectMeta: composeMeta(namespace), Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: []corev1.ServicePort{{Port: port}}}}
}

func TestOnlyAProjectsEditorsCanClaimItsHostsAndPorts(t *testing.T) {
	s := apiservertest.Start(t, nil)
	ctx, admin := t.Context(), s.Client("application/json")
	for _, namespace := range []string{"shop", "tenant"} {
		s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}})
	}
	s.Must(&rbacv1.Role{ObjectMeta: composeMeta("tenant"), Rules: []rbacv1.PolicyRule{{Verbs: []string{"*"}, APIGroups: []string{"*"}, Resources: []string{"*"}}}})
	s.Must(&rbacv1.RoleBinding{
		ObjectMeta: composeMeta("tenant"),
		RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: "web"},
		Subjects:   []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: "User", Name: "tenant"}},
	})
	s.Must(&corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "n1"},
		Status:     corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}}},
	})
	config := s.Config()
	config.Impersonate.UserName = "tenant"
	tenant := must.Get(kubernetes.NewForConfig(config))(t)
	dryRun := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
	expect := func(what string, err error, want string) {
		t.Helper()
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", what, err, want)
		}
	}
	expectClaims := func(when string, client kubernetes.Interface, want string) {
		t.Helper()
		for _, host := range []string{"shop.example.org", "*.example.org"} {
			_, err := client.NetworkingV1().Ingresses("tenant").Create(ctx, ingressFor("tenant", host), dryRun)
			expect(when+", "+host, err, want)
		}
		_, err := client.CoreV1().Services("tenant").Create(ctx, balancerFor("tenant", 8080), dryRun)
		expect(when+", the port", err, want)
		external := balancerFor("tenant", 8080)
		external.Spec.Type, external.Spec.ExternalIPs = corev1.ServiceTypeClusterIP, []string{"192.0.2.1"}
		_, err = client.CoreV1().Services("tenant").Create(ctx, external, dryRun)
		expect(when+", the port at an external IP", err, want)
	}
	const refused, accepted = "belongs to a Compose project", "<nil>"

	ingress := must.Get(admin.NetworkingV1().Ingresses("shop").Create(ctx, ingressFor("shop", "shop.example.org"), metav1.CreateOptions{}))(t)
	service := must.Get(admin.CoreV1().Services("shop").Create(ctx, balancerFor("shop", 8080), metav1.CreateOptions{}))(t)
	service.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1", Ports: []corev1.PortStatus{{Port: 8080, Protocol: corev1.ProtocolTCP}}}}
	s.Change(command.Change{Op: command.Status, Key: api.KeyOf(service), Object: service})
	expectClaims("while the project is up", tenant, refused)
	_, err := tenant.NetworkingV1().Ingresses("tenant").Create(ctx, ingressFor("tenant", "blog.example.org"), dryRun)
	expect("another host", err, accepted)
	for _, claim := range []string{"shop.example.org", "8080/TCP", "free.example.org"} {
		_, err := tenant.CoreV1().ConfigMaps("tenant").Create(ctx, reservation.New(ingressFor("tenant", ""), []string{claim}), dryRun)
		expect("a reservation of "+claim, err, "does not hold")
	}

	reserved := must.Get(admin.CoreV1().ConfigMaps("shop").Create(ctx, reservation.New(ingress, []string{"shop.example.org", "8080/TCP"}), metav1.CreateOptions{}))(t)
	must.Succeed(t, admin.NetworkingV1().Ingresses("shop").Delete(ctx, "web", metav1.DeleteOptions{}), admin.CoreV1().Services("shop").Delete(ctx, "web", metav1.DeleteOptions{}))
	expectClaims("while the project is down", tenant, refused)
	expectClaims("for the project's editor", admin, accepted)

	reserved.Data = reservation.New(ingress, []string{"*.example.org", "8080/TCP"}).Data
	s.Change(command.Change{Op: command.Update, Key: api.KeyOf(reserved), Object: reserved})
	expectClaims("below a reserved wildcard", tenant, refused)

	must.Succeed(t, admin.CoreV1().ConfigMaps("shop").Delete(ctx, reserved.Name, metav1.DeleteOptions{}))
	expectClaims("after the release", tenant, accepted)
}
