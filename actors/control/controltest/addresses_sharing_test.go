package controltest_test

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/floating"
)

// LoadBalancer Services get floating (virtual) IPs from a pool, and one node, the holder, announces each. The API takes
// the pool's first address, so the first Service gets 10.0.0.201.
//
// runOnLAN (addresses_test.go) starts three nodes in 10.0.0.0/24. wantAddressProblem checks that a Service has no
// address, an Event with the reason, and the text in the output of "troupe why".

// MetalLB's and kube-vip's annotations let Services of one namespace share an address, unless their ports or traffic
// policies conflict. A shared address has one holder, and moves for all its Services together.
func TestServicesShareAnAddressOnRequest(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, _ *lan) {
		setPool(w, "leader", "10.0.0.200-10.0.0.209")
		expose := func(namespace, name string, port int32, annotations map[string]string, changes ...func(*corev1.ServiceSpec)) {
			svc := service(name, append(changes, loadBalancer)...)
			svc.Namespace, svc.Annotations, svc.Spec.Selector, svc.Spec.Ports[0].Port = namespace, annotations, nil, port
			w.Create(svc)
			w.Advance(time.Second)
		}
		const shared = "10.0.0.205"
		metalLB := map[string]string{"metallb.io/loadBalancerIPs": shared, "metallb.io/allow-shared-ip": "dns"}
		expose("default", "tcp", 53, metalLB)
		expose("default", "udp", 53, metalLB, func(s *corev1.ServiceSpec) { s.Ports[0].Protocol = corev1.ProtocolUDP })
		expose("default", "web", 80, map[string]string{"metallb.universe.tf/allow-shared-ip": "dns"})
		for _, name := range []string{"tcp", "udp", "web"} {
			if wantFloatingAddresses(w, name, shared); slices.Contains(w.Reasons("default", name), "AddressTaken×1") {
				t.Errorf("%s has a warning", name)
			}
		}
		expose("default", "same-port", 53, metalLB)
		wantAddressProblem(w, "same-port", catalog.AddressTaken, "both use port 53/TCP")
		expose("default", "local", 54, metalLB, func(s *corev1.ServiceSpec) {
			s.ExternalTrafficPolicy, s.HealthCheckNodePort = corev1.ServiceExternalTrafficPolicyLocal, 30054
		})
		wantAddressProblem(w, "local", catalog.AddressTaken, "externalTrafficPolicy")
		expose("default", "no-key", 55, map[string]string{"metallb.io/loadBalancerIPs": shared})
		wantAddressProblem(w, "no-key", catalog.AddressTaken, "is allocated to")

		before := holders(w, shared)
		w.Delete(serviceKey("tcp"))
		wantFloatingAddresses(w, "same-port", shared)
		if after := holders(w, shared); len(after) != 1 || !slices.Equal(before, after) {
			t.Fatalf("the holders were %v and are %v", before, after)
		}
		controltest.Update(w, nodeKey(before[0]), func(n *corev1.Node) { n.Spec.Unschedulable = true })
		after := holders(w, shared)
		for _, a := range floating.Read(w.Journal.Hub()).Allocations {
			if a.Address.String() == shared && (a.Node == before[0] || !slices.Equal(after, []string{a.Node})) {
				t.Errorf("%+v, while %v hold the address", a, after)
			}
		}

		kubeVIP := map[string]string{"kube-vip.io/loadbalancerIPs": "10.0.0.206"}
		expose("kube-public", "a", 80, kubeVIP)
		expose("kube-public", "b", 81, kubeVIP)
		if got := floating.Read(w.Journal.Hub()).AddressOf(floating.ServiceOwner("kube-public", "b")); got.String() != "10.0.0.206" {
			t.Errorf("the second Service with kube-vip's annotation has %v", got)
		}
		expose("default", "foreign", 82, kubeVIP)
		wantAddressProblem(w, "foreign", catalog.AddressTaken, "only Services of one namespace")
	})
}

// A Service keeps its address if it requests one that is unavailable.
func TestAnAnnotationTakesNoWorkingAddressAway(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, _ *lan) {
		setPool(w, "leader", "10.0.0.200-10.0.0.209")
		exposeOnAddress(w, "web", "")
		// The requested address, the resulting address, and a part of the output of "troupe why".
		for _, c := range [][3]string{{"192.0.2.1", "10.0.0.201", "not in the address pool"}, {"10.0.0.200", "10.0.0.201", "allocated to the API"}, {"10.0.0.207", "10.0.0.207", "holds"}} {
			controltest.Update(w, serviceKey("web"), func(s *corev1.Service) { s.Annotations = map[string]string{"metallb.io/loadBalancerIPs": c[0]} })
			wantFloatingAddresses(w, "web", c[1])
			expectServiceWhy(w, "web", c[2])
		}
	})
}
