//go:build integration

package nft_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/netproxy/addrtest"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// setAnnotated writes a Service at serviceIP that has a boolean annotation, and one port with an equal target port.
func (l *lab) setAnnotated(annotation string, port corev1.ServicePort, endpoints ...discoveryv1.Endpoint) {
	l.t.Helper()
	service := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "app", Annotations: map[string]string{annotation: "true"}},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeClusterIP, ClusterIP: l.family.Text(serviceIP), Ports: []corev1.ServicePort{port}},
	}
	family := l.family.Family()
	slice := &discoveryv1.EndpointSlice{
		AddressType: family.AddressType(), Endpoints: endpoints,
		Ports: []discoveryv1.EndpointPort{{Port: &port.Port, Protocol: &port.Protocol}},
	}
	change, _, err := l.plan.Set("app", ruleset.ComputeFor(family, service, []*discoveryv1.EndpointSlice{slice}, labEnv.Node, ""))
	if err != nil {
		l.t.Fatal(err)
	}
	l.change(change)
	if left := l.plan.Repair(l.read()); !left.Empty() {
		l.t.Fatalf("the kernel differs from the plan: %+v", left)
	}
}

func (l *lab) podEndpoint(ip string) discoveryv1.Endpoint {
	node := labEnv.Node
	if ip == otherPod {
		node = "n2"
	}
	return discoveryv1.Endpoint{Addresses: []string{l.family.Text(ip)}, NodeName: &node}
}

func TestAClusterIPForwardsAllPorts(t *testing.T) {
	addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
		const pod, client, undeclared = "10.64.0.2", "10.64.0.9", serviceIP + ":8080"
		l := newLabOf(t, f, pod, client)
		l.servePods()
		l.serve(l.others, otherPod)
		set := func(endpoints ...discoveryv1.Endpoint) {
			l.setAnnotated(dockercompat.AllPortsAnnotation, corev1.ServicePort{Port: 9}, endpoints...)
		}
		old, next := l.podEndpoint(pod), l.podEndpoint(otherPod)
		next.Conditions.Serving = new(false)
		set(old, next)
		l.expectServer(l.pods[client], undeclared, pod, client)
		l.expectServer(l.pods[pod], undeclared, pod, gatewayIP)
		l.expectServer(l.host, undeclared, pod, gatewayIP)
		l.sh(l.pods[client], "busybox ping -c1 -W60 %s", serviceIP)
		send := l.sender(l.pods[client], undeclared)
		expectResponse(t, "the ready pod", send, pod)

		old.Conditions.Terminating = new(true)
		set(old, next)
		l.expectServer(l.pods[client], undeclared, otherPod, client)
		expectResponse(t, "the same socket after the replacement", send, otherPod)

		load := l.saveRuleset()
		set()
		l.expectRefused(l.pods[client], undeclared)
		set(old)
		load()
		expectResponse(t, "outdated rules", send, otherPod)
		l.change(l.plan.Repair(l.read()))
		expectResponse(t, "the same socket after a repair", send, pod)

		l.setAnnotated("other", corev1.ServicePort{Port: 9}, old)
		l.expectRefused(l.pods[client], undeclared)
	})
}

func TestALocalEndpointSeesTheClientsAddress(t *testing.T) {
	addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
		const pod, published = "10.64.0.2", nodeIP + ":30080"
		l := newLabOf(t, f, pod)
		l.servePods()
		l.serve(l.others, otherPod)
		set := func(protocol corev1.Protocol, endpoints ...discoveryv1.Endpoint) {
			l.setAnnotated(dockercompat.ClientAddressAnnotation, corev1.ServicePort{Protocol: protocol, Port: 8080, NodePort: 30080}, endpoints...)
		}
		local, remote := l.podEndpoint(pod), l.podEndpoint(otherPod)
		set(corev1.ProtocolTCP, local, remote)
		for range 2 {
			l.expectServer(l.outside, published, pod, outsideIP)
		}
		set(corev1.ProtocolTCP, local)
		l.expectServer(l.pods[pod], published, pod, gatewayIP)
		set(corev1.ProtocolTCP, remote)
		l.expectServer(l.outside, published, otherPod, "198.51.100.1")

		l.sh(l.pods[pod], "ip route add blackhole %s", gatewayIP) // a masqueraded client would get no reply
		set(corev1.ProtocolUDP, local)
		send := l.sender(l.outside, published)
		expectResponse(t, "the local pod", send, pod)
		set(corev1.ProtocolUDP, remote)
		expectResponse(t, "the same socket after a move", send, otherPod)
	})
}
