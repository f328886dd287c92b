package servicerules

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// A front is an address and port at which clients reach a Service. Service rules apply before a packet reaches the
// built-in ingress, so fronts on its port, here 8080, must be dropped. Node n2 has the addresses 1 and 2, and holds the
// virtual IPs of the ingress (3), a Gateway (4) and a Service (5). Address 2 is only on an interface, and not in the
// Node's status. As a load balancer address, it counts as an add-on's, and stays. The ingress serves only TCP. The
// namespace "edge" may take the port, except on the virtual IPs 3 and 4.
func TestNoFrontDivertsTheIngress(t *testing.T) {
	other := &corev1.Node{Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Address: "192.0.2.1"}}}}
	other.Annotations = map[string]string{
		api.ReservedAnnotation:    `{"addresses":["192.0.2.2"]}`,
		floating.GrantsAnnotation: `[{"address":"192.0.2.3","owner":"ingress"},{"address":"192.0.2.4","owner":"gateway/a/b"},{"address":"192.0.2.5","owner":"service/a/b"}]`,
	}
	// The fronts are given by the last byte of their addresses: 9 is the cluster IP, and 0 the node port.
	for _, c := range []struct {
		name, namespace string
		protocol        corev1.Protocol
		external        bool   // the addresses are externalIPs, not in the load balancer status
		want            string // the remaining fronts, and those that apply only while the address is not local
	}{
		{"external IPs", "a", corev1.ProtocolTCP, true, "[9 5] [192.0.2.5]"},
		{"load balancer addresses", "a", corev1.ProtocolTCP, false, "[9 2 5] []"},
		{"UDP", "a", corev1.ProtocolUDP, true, "[9 1 2 3 4 5 0] []"},
		{"a namespace with precedence", "edge", corev1.ProtocolTCP, true, "[9 1 2 5 0] []"},
	} {
		svc := &corev1.Service{Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.9", Ports: []corev1.ServicePort{{Port: 8080, NodePort: 8080, Protocol: c.protocol}}}}
		svc.Namespace = c.namespace
		for i := 1; i <= 5; i++ {
			if ip := fmt.Sprint("192.0.2.", i); c.external {
				svc.Spec.ExternalIPs = append(svc.Spec.ExternalIPs, ip)
			} else {
				svc.Status.LoadBalancer.Ingress = append(svc.Status.LoadBalancer.Ingress, corev1.LoadBalancerIngress{IP: ip})
			}
		}
		rules := ruleset.Compute(svc, nil, "n1", "")
		dropIngressPorts(&rules, netproxy.Work{
			Service: svc, IngressNodes: map[string]ingressnet.Node{"n2": ingressnet.NodeOf(other)},
			IngressClaim: ingressnet.Claim{Ports: []uint16{8080}, Exceptions: map[ingressnet.Exception]bool{{Port: 8080, Namespace: "edge"}: true}},
		}, "n1")
		var fronts []byte
		for _, f := range rules.Ports[0].Fronts {
			fronts = append(fronts, f.Addr[3])
		}
		if got := fmt.Sprint(fronts, rules.Ports[0].UnlessLocal); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}
