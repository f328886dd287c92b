package controltest_test

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api/floating"
)

// The helpers are in services_test.go. service(name, loadBalancer) is a LoadBalancer Service on port 80, and addNodeAt
// adds a Ready node with an address. A floating address is a virtual IP from Troupe's own pool.

// writeBalancerStatus changes a Service as a request to its status subresource does.
func writeBalancerStatus(w *controltest.World, name string, ingress ...corev1.LoadBalancerIngress) {
	controltest.Update(w, defaultKey("services", name), func(s *corev1.Service) {
		s.Status.LoadBalancer.Ingress = ingress
		s.ManagedFields = []metav1.ManagedFieldsEntry{{
			Manager: "kube-vip", Operation: metav1.ManagedFieldsOperationUpdate, Subresource: "status", FieldsType: "FieldsV1",
			FieldsV1: metav1.NewFieldsV1(`{"f:status":{"f:loadBalancer":{"f:ingress":{}}}}`),
		}}
	})
}

func expectServiceAddresses(w *controltest.World, name string, want ...string) {
	w.T.Helper()
	var got []string
	for _, i := range w.Get(defaultKey("services", name)).(*corev1.Service).Status.LoadBalancer.Ingress {
		got = append(got, i.IP)
	}
	if !slices.Equal(got, want) {
		w.T.Errorf("%s has the addresses %v, want %v", name, got, want)
	}
}

var external = corev1.LoadBalancerIngress{IP: "192.0.2.7", Ports: []corev1.PortStatus{{Port: 80, Protocol: corev1.ProtocolTCP}}}

// The built-in load balancer publishes the nodes' addresses, where only one Service can have port 80. While another
// controller manages a's status, Troupe leaves a alone, and b gets the port.
func TestTheLoadBalancerYieldsToAnotherController(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNodeAt(w, "n1", "192.0.2.1")
		w.Create(service("a", loadBalancer))
		w.Advance(time.Second)
		w.Create(service("b", loadBalancer))
		expectServiceAddresses(w, "b")
		writeBalancerStatus(w, "a", external)
		addNodeAt(w, "n2", "192.0.2.2")
		expectServiceAddresses(w, "a", "192.0.2.7")
		expectServiceAddresses(w, "b", "192.0.2.1", "192.0.2.2")
		expectServiceWhy(w, "a", "its address was set by kube-vip")
		if _, ok := floating.RequestOf(w.Get(defaultKey("services", "a")).(*corev1.Service)); ok {
			t.Error("the Service still requests a floating address")
		}

		w.Delete(defaultKey("services", "b"))
		writeBalancerStatus(w, "a")
		addNodeAt(w, "n3", "192.0.2.3")
		expectServiceAddresses(w, "a", "192.0.2.1", "192.0.2.2", "192.0.2.3")
	})
}

func TestTheLoadBalancerCanBeTurnedOff(t *testing.T) {
	controltest.RunWith(t, actors.ControlDeps{NoLoadBalancer: true}, func(w *controltest.World) {
		addNodeAt(w, "n1", "192.0.2.1")
		w.Create(service("a", loadBalancer))
		runBackend(w, "a", "a1", "10.1.0.1")
		expectServiceAddresses(w, "a")
		expectServiceWhy(w, "a", "the built-in load balancer is turned off")
		controltest.Update(w, defaultKey("services", "a"), func(s *corev1.Service) {
			s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1", Ports: external.Ports}} // from when it was on
		})
		expectServiceAddresses(w, "a")
		writeBalancerStatus(w, "a", external)
		expectServiceAddresses(w, "a", "192.0.2.7")
	})
}
