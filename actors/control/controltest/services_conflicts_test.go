package controltest_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
)

// The built-in load balancer publishes the nodes' own addresses, so a Service could take a port from a host process
// or from another Service. expectBalancerIngress (services_test.go) checks each Service's addresses, followed by its
// Events as "REASON×COUNT".
//
// service(name) uses port 80, and runBackend(w, service, name, ip) adds a ready pod on n1. The fixture's Service range
// is 10.96.0.0/16, and its pod range 10.244.0.0/16. An Event remains after its conflict has ended.

// reserve reports a node's addresses, its host's listeners and the cluster's own endpoints, as its agent does.
func reserve(w *controltest.World, node, reserved string) {
	controltest.Update(w, api.Key{Resource: "nodes", Name: node}, func(n *corev1.Node) { n.Annotations[api.ReservedAnnotation] = reserved })
}

func externalIP(ip string, port int32) func(*corev1.ServiceSpec) {
	return func(s *corev1.ServiceSpec) { s.ExternalIPs, s.Ports[0].Port = []string{ip}, port }
}

// expectServiceWhy checks that the output of "troupe why" contains want.
func expectServiceWhy(w *controltest.World, name, want string) {
	w.T.Helper()
	if got := w.Why(defaultKey("services", name)); !strings.Contains(got, want) {
		w.T.Errorf("why %s: %s\nwant %q in it", name, got, want)
	}
}

func TestALoadBalancerLeavesHostPortsAlone(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNodeAt(w, "n1", "192.0.2.1")
		addNodeAt(w, "n2", "192.0.2.2")
		reserve(w, "n1", `{"addresses": ["192.0.2.1"], "tcp": ["0.0.0.0:80"]}`)
		w.Create(service("web", loadBalancer))
		expectBalancerIngress(w, "one host listens", map[string]string{"web": "192.0.2.2 PortTaken×1"})
		expectServiceWhy(w, "web", "192.0.2.1:80/TCP is not forwarded: a host process on node n1 listens there")
		reserve(w, "n2", `{"addresses": ["192.0.2.2"], "tcp": ["0.0.0.0:80"]}`)
		expectBalancerIngress(w, "both listen", map[string]string{"web": "PortTaken×1"})

		w.Advance(time.Second)
		w.Create(service("ingress", loadBalancer, func(s *corev1.ServiceSpec) { s.Ports[0].TargetPort.IntVal = 80 }))
		runBackend(w, "ingress", "host-network", "192.0.2.1")
		if got := balancerIngress(w, "ingress"); !strings.HasPrefix(got, "192.0.2.1 PortTaken") {
			t.Errorf("the listener on n1 is the Service's own pod: %q", got)
		}
		w.Delete(defaultKey("services", "ingress"))
		reserve(w, "n1", `{}`)
		if got := balancerIngress(w, "web"); !strings.HasPrefix(got, "192.0.2.1 PortTaken") {
			t.Errorf("the listener on n1 has stopped: %q", got)
		}
	})
}

func TestEachConflictIsReported(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNodeAt(w, "n1", "192.0.2.1")
		nodePort := func(port int32) func(*corev1.ServiceSpec) {
			return func(s *corev1.ServiceSpec) { s.Type, s.Ports[0].NodePort = corev1.ServiceTypeNodePort, port }
		}
		balancedAt := func(port int32) func(*corev1.ServiceSpec) {
			return func(s *corev1.ServiceSpec) { s.Type, s.Ports[0].Port = corev1.ServiceTypeLoadBalancer, port }
		}
		cases := []struct {
			name       string
			spec       func(*corev1.ServiceSpec)
			event, why string
		}{
			{"dns", externalIP("10.96.0.10", 53), "AddressReserved×1", "in the service range 10.96.0.0/16"},
			{"pod", externalIP("10.244.0.7", 80), "AddressReserved×1", "in the pod range 10.244.0.0/16"},
			{"consul", externalIP("192.0.2.9", 8500), "PortTaken×1", "the cluster's API, mesh or Consul"},
			{"ssh", externalIP("192.0.2.1", 22), "PortTaken×1", "a host process on node n1"},
			{"node-port", nodePort(30022), "PortTaken×1", "node port 30022/TCP is not forwarded"},
			{"covered", nodePort(30023), "PortTaken×1", "the LoadBalancer Service default/old-balancer"},
			{"old-balancer", balancedAt(30023), "192.0.2.1", "no endpoints"},
			{"new-external", externalIP("192.0.2.1", 30023), "PortTaken×1", "the older Service default/old-balancer"},
			{"old-external", externalIP("192.0.2.1", 81), "", "no endpoints"},
			{"new-balancer", balancedAt(81), "192.0.2.1 PortTaken×1", "the older Service default/old-external"},
		}
		for i, c := range cases {
			w.Create(service(c.name, c.spec))
			if i > 5 { // only age decides among these
				w.Advance(time.Second)
			}
		}
		reserve(w, "n1", `{"addresses": ["192.0.2.1"], "tcp": ["0.0.0.0:22", "0.0.0.0:30022"], "cluster": ["192.0.2.9:8500"]}`)
		for _, c := range cases {
			expectBalancerIngress(w, "events", map[string]string{c.name: c.event})
			expectServiceWhy(w, c.name, c.why)
		}
	})
}

func TestAnUndeclaredPortNameHidesNoConflict(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNodeAt(w, "n1", "192.0.2.1")
		w.Create(service("old", loadBalancer))
		w.Advance(time.Second)
		w.Create(service("new", loadBalancer, func(s *corev1.ServiceSpec) { s.Ports[0].TargetPort = intstr.FromString("nothing") }))
		runBackend(w, "new", "a", "10.1.0.1")
		expectServiceWhy(w, "new", `a port named "nothing"`)
		if r := w.Agent.WhyObject(w.T.Context(), defaultKey("services", "new")); r.Code != catalog.PortTaken {
			t.Errorf("got %v, want the code PortTaken", r)
		}
	})
}
