package ruleset

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// These tests compile Services into the rules of node n1, and send packets through an interpreter (trace_test.go). In
// a result, "masked" means masqueraded, and "passed" that no Service has translated the packet. A slot is a number for
// one backend of one Service port, and each port has a block of slots. A Plan's Wanted returns the desired table, and
// Repair the change that leads there from a given table. newKernel takes the rules and the node's own addresses.

var update = flag.Bool("update", false, "write golden files")

var env = Env{
	Node:        "n1",
	ServiceCIDR: netip.MustParsePrefix("10.96.0.0/16"),
	ClusterCIDR: netip.MustParsePrefix("10.64.0.0/10"),
	Agents:      []corev1.ServicePort{{Protocol: corev1.ProtocolTCP, Port: 7420}},
}

// The node's own addresses, and those of two clients.
const (
	nodeIP   = "192.0.2.1"
	gateway  = "10.64.0.1"
	pod      = "10.64.0.9"
	outsider = "198.51.100.7"
)

func service(name string, with ...func(*corev1.Service)) *corev1.Service {
	s := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec: corev1.ServiceSpec{
			ClusterIP: "10.96.0.20",
			Ports:     []corev1.ServicePort{{Name: "http", Port: 80, Protocol: corev1.ProtocolTCP, TargetPort: intstr.FromInt32(8080)}},
		},
	}
	for _, f := range with {
		f(s)
	}
	return s
}

func slice(s *corev1.Service, endpoints ...discoveryv1.Endpoint) *discoveryv1.EndpointSlice {
	out := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: s.Namespace, Name: s.Name + "-x"},
		AddressType: discoveryv1.AddressTypeIPv4, Endpoints: endpoints,
	}
	for _, p := range s.Spec.Ports {
		out.Ports = append(out.Ports, discoveryv1.EndpointPort{Name: &p.Name, Port: new(p.TargetPort.IntVal), Protocol: &p.Protocol})
	}
	return out
}

func endpoint(addr, node string, with ...func(*discoveryv1.EndpointConditions)) discoveryv1.Endpoint {
	e := discoveryv1.Endpoint{Addresses: []string{addr}, TargetRef: &corev1.ObjectReference{Kind: "Pod", UID: types.UID("uid-" + addr)}}
	if node != "" {
		e.NodeName = &node
	}
	for _, f := range with {
		f(&e.Conditions)
	}
	return e
}

func unready(c *discoveryv1.EndpointConditions) { c.Ready = new(false) }

func terminating(c *discoveryv1.EndpointConditions) {
	c.Ready, c.Serving, c.Terminating = new(false), new(true), new(true)
}

func nodePort(s *corev1.Service) {
	s.Spec.Type = corev1.ServiceTypeNodePort
	s.Spec.Ports[0].NodePort = 30080
}

func loadBalancer(s *corev1.Service) {
	nodePort(s)
	s.Spec.Type = corev1.ServiceTypeLoadBalancer
	s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1"}, {IP: "203.0.113.5"}}
	s.Spec.ExternalIPs = []string{"203.0.113.9"}
}

func externalLocal(s *corev1.Service) {
	s.Spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
}

func internalLocal(s *corev1.Service) {
	s.Spec.InternalTrafficPolicy = new(corev1.ServiceInternalTrafficPolicyLocal)
}

func sticky(s *corev1.Service) {
	s.Spec.SessionAffinity = corev1.ServiceAffinityClientIP
	s.Spec.SessionAffinityConfig = &corev1.SessionAffinityConfig{ClientIP: &corev1.ClientIPConfig{TimeoutSeconds: new(int32(60))}}
}

func udp(s *corev1.Service) { s.Spec.Ports[0].Protocol = corev1.ProtocolUDP }

// planOf returns a plan with one Service.
func planOf(t *testing.T, s *corev1.Service, endpoints ...discoveryv1.Endpoint) *Plan {
	t.Helper()
	p := NewPlan(env, NewRules())
	set(t, p, s, endpoints...)
	return p
}

// set adds or updates a Service in the plan, and returns the change to the table.
func set(t *testing.T, p *Plan, s *corev1.Service, endpoints ...discoveryv1.Endpoint) Change {
	t.Helper()
	c, _, err := p.Set(s.Namespace+"/"+s.Name, compute(t, s, endpoints...))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func tcp(from, to string, port uint16) packet {
	return packet{from: netip.MustParseAddr(from), to: netip.MustParseAddr(to), proto: TCP, port: port}
}

func (p packet) over(proto uint8) packet {
	p.proto = proto
	return p
}

// An unused port or address of the Service range is refused. Traffic that leaves the pod range is masqueraded, except
// multicast. So are a cluster IP's clients from outside the pod range, hairpin traffic, and all clients under the
// external policy Cluster. Protocol 1 is ICMP.
func TestForwardingFollowsTrafficPolicies(t *testing.T) {
	const localPod, remotePod = "10.64.0.2", "10.64.1.2"
	for name, c := range map[string]struct {
		service   *corev1.Service
		endpoints []discoveryv1.Endpoint
		want      map[packet]string
	}{
		"a cluster IP": {service("web"), []discoveryv1.Endpoint{endpoint(remotePod, "n2")}, map[packet]string{
			tcp(pod, "10.96.0.20", 80):           "forwarded to 10.64.1.2:8080",
			tcp(gateway, "10.96.0.20", 80):       "forwarded to 10.64.1.2:8080",
			tcp(outsider, "10.96.0.20", 80):      "forwarded to 10.64.1.2:8080 masked",
			tcp(pod, "10.96.0.20", 81):           "refused",
			tcp(pod, "10.96.0.20", 80).over(UDP): "refused",
			tcp(pod, "10.96.0.99", 80):           "refused",
			tcp(pod, "203.0.113.80", 80):         "passed masked",
			tcp(pod, remotePod, 80):              "passed",
			tcp(pod, "224.0.0.251", 5353):        "passed",
			tcp(outsider, "203.0.113.80", 80):    "passed",
			tcp(nodeIP, "203.0.113.80", 80):      "passed",
			tcp(gateway, "203.0.113.80", 80):     "passed masked",
		}},
		"a pod that calls itself": {service("web"), []discoveryv1.Endpoint{endpoint(pod, "n1")}, map[packet]string{
			tcp(pod, "10.96.0.20", 80):      "forwarded to 10.64.0.9:8080 masked",
			tcp(localPod, "10.96.0.20", 80): "forwarded to 10.64.0.9:8080",
		}},
		"hairpin without a node name": {service("web"), []discoveryv1.Endpoint{endpoint(pod, "")}, map[packet]string{
			tcp(pod, "10.96.0.20", 80): "forwarded to 10.64.0.9:8080 masked",
		}},
		"an endpoint outside of the cluster": {service("web"), []discoveryv1.Endpoint{endpoint("203.0.113.80", "")}, map[packet]string{
			tcp(pod, "10.96.0.20", 80): "forwarded to 203.0.113.80:8080 masked",
		}},
		"no endpoints": {service("web", loadBalancer), nil, map[packet]string{
			tcp(pod, "10.96.0.20", 80):                "refused",
			tcp(nodeIP, "10.96.0.20", 80):             "refused",
			tcp(outsider, nodeIP, 30080):              "refused",
			tcp(outsider, nodeIP, 80):                 "refused",
			tcp(outsider, "203.0.113.5", 80):          "refused",
			tcp(outsider, "203.0.113.9", 80):          "refused",
			tcp(outsider, nodeIP, 30081):              "passed",
			tcp(outsider, "192.0.2.77", 30080):        "passed",
			tcp(pod, "203.0.113.5", 81):               "passed masked",
			tcp(nodeIP, "127.0.0.1", 30080):           "passed",
			tcp(outsider, nodeIP, 30080).over(UDP):    "passed",
			tcp(outsider, "203.0.113.5", 443).over(1): "passed",
		}},
		"not ready": {service("web"), []discoveryv1.Endpoint{endpoint(localPod, "n1", unready)}, map[packet]string{
			tcp(pod, "10.96.0.20", 80): "refused",
		}},
		"terminating and ready endpoints": {service("web"), []discoveryv1.Endpoint{endpoint(localPod, "n1", terminating), endpoint(remotePod, "n2")}, map[packet]string{
			tcp(pod, "10.96.0.20", 80): "forwarded to 10.64.1.2:8080",
		}},
		"only a terminating endpoint": {service("web"), []discoveryv1.Endpoint{endpoint(localPod, "n1", terminating), endpoint(remotePod, "n2", unready)}, map[packet]string{
			tcp(pod, "10.96.0.20", 80): "forwarded to 10.64.0.2:8080",
		}},
		"external policy Cluster": {service("web", loadBalancer), []discoveryv1.Endpoint{endpoint(remotePod, "n2")}, map[packet]string{
			tcp(outsider, nodeIP, 30080):     "forwarded to 10.64.1.2:8080 masked",
			tcp(outsider, nodeIP, 80):        "forwarded to 10.64.1.2:8080 masked",
			tcp(outsider, "203.0.113.5", 80): "forwarded to 10.64.1.2:8080 masked",
			tcp(outsider, "203.0.113.9", 80): "forwarded to 10.64.1.2:8080 masked",
			tcp(outsider, gateway, 30080):    "forwarded to 10.64.1.2:8080 masked",
			tcp(nodeIP, nodeIP, 30080):       "forwarded to 10.64.1.2:8080 masked",
			tcp(pod, nodeIP, 30080):          "forwarded to 10.64.1.2:8080 masked",
			tcp(pod, "10.96.0.20", 80):       "forwarded to 10.64.1.2:8080",
		}},
		"external policy Local": {service("web", loadBalancer, externalLocal), []discoveryv1.Endpoint{endpoint(localPod, "n1")}, map[packet]string{
			tcp(outsider, nodeIP, 30080):     "forwarded to 10.64.0.2:8080",
			tcp(outsider, nodeIP, 80):        "forwarded to 10.64.0.2:8080",
			tcp(outsider, "203.0.113.9", 80): "forwarded to 10.64.0.2:8080",
			tcp(pod, nodeIP, 30080):          "forwarded to 10.64.0.2:8080",
			tcp(localPod, nodeIP, 30080):     "forwarded to 10.64.0.2:8080 masked",
			tcp(nodeIP, nodeIP, 30080):       "forwarded to 10.64.0.2:8080 masked",
		}},
		"external policy Local, no local endpoint": {service("web", loadBalancer, externalLocal), []discoveryv1.Endpoint{endpoint(remotePod, "n2")}, map[packet]string{
			tcp(outsider, nodeIP, 30080):     "dropped",
			tcp(outsider, "203.0.113.5", 80): "dropped",
			tcp(pod, nodeIP, 30080):          "forwarded to 10.64.1.2:8080",
			tcp(nodeIP, nodeIP, 30080):       "forwarded to 10.64.1.2:8080 masked",
			tcp(pod, "10.96.0.20", 80):       "forwarded to 10.64.1.2:8080",
		}},
		"external policy Local, terminating endpoint": {
			service("web", nodePort, externalLocal),
			[]discoveryv1.Endpoint{endpoint(localPod, "n1", terminating), endpoint(remotePod, "n2")},
			map[packet]string{
				tcp(outsider, nodeIP, 30080): "forwarded to 10.64.0.2:8080",
				tcp(pod, "10.96.0.20", 80):   "forwarded to 10.64.1.2:8080",
			},
		},
		"internal policy Local": {service("web", internalLocal, nodePort), []discoveryv1.Endpoint{endpoint(localPod, "n1")}, map[packet]string{
			tcp(pod, "10.96.0.20", 80):   "forwarded to 10.64.0.2:8080",
			tcp(outsider, nodeIP, 30080): "forwarded to 10.64.0.2:8080 masked",
		}},
		"internal policy Local, no local endpoint": {service("web", internalLocal, nodePort), []discoveryv1.Endpoint{endpoint(remotePod, "n2")}, map[packet]string{
			tcp(pod, "10.96.0.20", 80):   "dropped",
			tcp(outsider, nodeIP, 30080): "forwarded to 10.64.1.2:8080 masked",
		}},
		"allowed sources": {service("web", loadBalancer, func(s *corev1.Service) {
			s.Spec.LoadBalancerSourceRanges = []string{"198.51.100.0/24"}
		}), []discoveryv1.Endpoint{endpoint(remotePod, "n2")}, map[packet]string{
			tcp(outsider, "203.0.113.5", 80):       "forwarded to 10.64.1.2:8080 masked",
			tcp("198.51.101.1", "203.0.113.5", 80): "dropped",
			tcp("198.51.101.1", "203.0.113.9", 80): "forwarded to 10.64.1.2:8080 masked",
			tcp("198.51.101.1", nodeIP, 30080):     "forwarded to 10.64.1.2:8080 masked",
		}},
		"allowed sources of another family": {service("web", loadBalancer, func(s *corev1.Service) {
			s.Spec.LoadBalancerSourceRanges = []string{"2001:db8::/32"}
		}), []discoveryv1.Endpoint{endpoint(remotePod, "n2")}, map[packet]string{
			tcp(outsider, "203.0.113.5", 80): "dropped",
		}},
		// Nodes reach each other on port 7420 (env.Agents), so no external address of a Service can capture it.
		"agent ports": {service("web", loadBalancer, func(s *corev1.Service) {
			s.Spec.Ports[0].Port = 7420
		}), []discoveryv1.Endpoint{endpoint(remotePod, "n2")}, map[packet]string{
			tcp(pod, "10.96.0.20", 7420):       "forwarded to 10.64.1.2:8080",
			tcp(nodeIP, "192.0.2.1", 7420):     "passed",
			tcp(nodeIP, "203.0.113.5", 7420):   "passed",
			tcp(outsider, "203.0.113.9", 7420): "passed",
			tcp(outsider, nodeIP, 30080):       "forwarded to 10.64.1.2:8080 masked",
		}},
		"a port that the balancer does not have yet": {service("web", loadBalancer, func(s *corev1.Service) {
			s.Status.LoadBalancer.Ingress[1].Ports = []corev1.PortStatus{{Port: 81, Protocol: corev1.ProtocolTCP}}
		}), []discoveryv1.Endpoint{endpoint(remotePod, "n2")}, map[packet]string{
			tcp(outsider, nodeIP, 80):        "forwarded to 10.64.1.2:8080 masked",
			tcp(outsider, "203.0.113.5", 80): "passed",
		}},
		"UDP": {service("dns", udp, nodePort), []discoveryv1.Endpoint{endpoint(remotePod, "n2")}, map[packet]string{
			tcp(pod, "10.96.0.20", 80).over(UDP):   "forwarded to 10.64.1.2:8080",
			tcp(outsider, nodeIP, 30080).over(UDP): "forwarded to 10.64.1.2:8080 masked",
			tcp(pod, "10.96.0.20", 80):             "refused",
		}},
		"another proxy's": {service("web", nodePort, func(s *corev1.Service) {
			s.Labels = map[string]string{"service.kubernetes.io/service-proxy-name": "mine"}
		}), []discoveryv1.Endpoint{endpoint(remotePod, "n2")}, map[packet]string{
			tcp(outsider, nodeIP, 30080): "passed",
		}},
		"headless": {service("web", func(s *corev1.Service) { s.Spec.ClusterIP = corev1.ClusterIPNone }), []discoveryv1.Endpoint{endpoint(remotePod, "n2")}, map[packet]string{
			tcp(pod, remotePod, 8080): "passed",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			rules := planOf(t, c.service, c.endpoints...).Wanted()
			for p, want := range c.want {
				k := newKernel(t, rules, nodeIP, gateway)
				if got := k.send(p).String(); got != want {
					t.Errorf("from %v to %v:%d over %s: %s, want %s", p.from, p.to, p.port, protoName(p.proto), got, want)
				}
			}
			if t.Failed() {
				t.Log("\n" + rules.String())
			}
		})
	}
}

// Behind NAT, traffic for the node's public address arrives at its private address.
func TestBehindNAT(t *testing.T) {
	behind := env
	behind.Public, behind.Private = netip.MustParseAddr("203.0.113.5"), netip.MustParseAddr(nodeIP)
	p := NewPlan(behind, NewRules())
	set(t, p, service("web", loadBalancer, func(s *corev1.Service) {
		s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "203.0.113.5"}, {IP: "203.0.113.6"}}
	}), endpoint("10.64.1.2", "n2"))
	for to, want := range map[string]string{
		nodeIP: "forwarded to 10.64.1.2:8080 masked", "203.0.113.5": "forwarded to 10.64.1.2:8080 masked", gateway: "passed",
	} {
		if got := newKernel(t, p.Wanted(), nodeIP, gateway).send(tcp(outsider, to, 80)).String(); got != want {
			t.Errorf("to %s: %s, want %s", to, got, want)
		}
	}
}

func TestExternalAddressesInTheClustersRangesAreNotForwarded(t *testing.T) {
	p := NewPlan(env, NewRules())
	set(t, p, service("older", loadBalancer, func(s *corev1.Service) {
		s.Spec.ClusterIP, s.Spec.ExternalIPs = "10.96.0.30", []string{"10.96.0.20", "10.64.1.7"}
		s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "10.64.1.8"}}
	}), endpoint("10.64.1.3", "n2"))
	set(t, p, service("web"), endpoint("10.64.1.2", "n2"))
	for to, want := range map[string]string{"10.96.0.20": "forwarded to 10.64.1.2:8080", "10.64.1.7": "passed", "10.64.1.8": "passed"} {
		if got := newKernel(t, p.Wanted(), nodeIP, gateway).send(tcp(pod, to, 80)).String(); got != want {
			t.Errorf("to %s: %s, want %s", to, got, want)
		}
	}
}

// Every endpoint gets the same number of connections, even when interleaved with those to another Service.
func TestRoundRobin(t *testing.T) {
	a, b := service("a"), service("b", func(s *corev1.Service) { s.Spec.ClusterIP = "10.96.0.21" })
	p := planOf(t, a, endpoint("10.64.0.2", "n1"), endpoint("10.64.0.3", "n1"), endpoint("10.64.1.2", "n2"))
	set(t, p, b, endpoint("10.64.0.4", "n1"), endpoint("10.64.1.4", "n2"))
	k := newKernel(t, p.Wanted(), nodeIP, gateway)
	got := map[string]int{}
	for range 300 {
		got[k.send(tcp(pod, "10.96.0.20", 80)).String()]++
		got[k.send(tcp(pod, "10.96.0.21", 80)).String()]++
	}
	want := map[string]int{
		"forwarded to 10.64.0.2:8080": 100, "forwarded to 10.64.0.3:8080": 100, "forwarded to 10.64.1.2:8080": 100,
		"forwarded to 10.64.0.4:8080": 150, "forwarded to 10.64.1.4:8080": 150,
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

// A client keeps its backend until the affinity timeout passes without a connection, or the backend is
// removed. Changes to other backends do not affect it.
func TestAClientKeepsItsBackend(t *testing.T) {
	s := service("web", sticky, nodePort)
	p := planOf(t, s, endpoint("10.64.0.2", "n1"), endpoint("10.64.0.3", "n1"), endpoint("10.64.1.2", "n2"))
	k := newKernel(t, p.Wanted(), nodeIP, gateway)
	cluster, node := tcp(pod, "10.96.0.20", 80), tcp(pod, nodeIP, 30080)
	first := k.send(cluster)
	for range 10 {
		if got := k.send(cluster); got != first {
			t.Fatalf("got %v, want %v as before", got, first)
		}
		k.now = k.now.Add(59 * time.Second)
	}
	if got := k.send(node); got.to != first.to || !got.masked {
		t.Errorf("by the node port %v, by the cluster IP %v", got, first)
	}
	if got := k.send(tcp("10.64.0.10", "10.96.0.20", 80)); got.to == first.to {
		t.Errorf("the next client gets %v too", got)
	}
	keep := first.to.Addr.String()
	set(t, p, s, endpoint("10.64.7.7", "n7"), endpoint(keep, "n1"))
	k.rules = p.Wanted()
	if got := k.send(cluster); got != first {
		t.Errorf("once others have changed: %v, before %v", got, first)
	}
	set(t, p, s, endpoint("10.64.7.7", "n7"), endpoint("10.64.7.8", "n7"))
	k.rules = p.Wanted()
	next := k.send(cluster)
	if next.to == first.to || next.verdict != "forwarded" {
		t.Errorf("after its backend was removed: got %v, want another backend", next)
	}
	if got := k.send(cluster); got != next {
		t.Errorf("got %v, want the new backend %v", got, next)
	}
	k.now = k.now.Add(61 * time.Second)
	if got := k.send(cluster); got.to == next.to {
		t.Errorf("after the affinity timeout: still %v", got)
	}
}

// A backend is one map element. The port's chain contains the number of backends, so it changes only with that number.
func TestChangesAreMinimal(t *testing.T) {
	a, b := service("a"), service("b", func(s *corev1.Service) { s.Spec.ClusterIP = "10.96.0.21" })
	p := planOf(t, a, endpoint("10.64.0.2", "n1"), endpoint("10.64.1.2", "n2"), endpoint("10.64.1.3", "n2"))
	set(t, p, b, endpoint("10.64.0.4", "n1"))

	c := set(t, p, a, endpoint("10.64.0.2", "n1"), endpoint("10.64.1.9", "n2"), endpoint("10.64.1.3", "n2"))
	if len(c.Chains) != 0 || len(c.Elements) != 1 {
		t.Errorf("one endpoint in place of another: chains %v, elements %v", slices.Collect(maps.Keys(c.Chains)), slices.Collect(maps.Keys(c.Elements)))
	}
	c = set(t, p, a, endpoint("10.64.0.2", "n1"), endpoint("10.64.1.9", "n2"), endpoint("10.64.1.3", "n2"), endpoint("10.64.1.4", "n2"))
	if len(c.Chains) != 1 || len(c.Elements) != 1 {
		t.Errorf("one more: chains %v, elements %v", slices.Collect(maps.Keys(c.Chains)), slices.Collect(maps.Keys(c.Elements)))
	}
	for name := range c.Chains {
		if !strings.HasSuffix(name, "default/a/tcp/80") {
			t.Errorf("chain %s of another Service changed", name)
		}
	}
	if c = set(t, p, a, endpoint("10.64.1.4", "n2"), endpoint("10.64.0.2", "n1"), endpoint("10.64.1.3", "n2"), endpoint("10.64.1.9", "n2")); !c.Empty() {
		t.Errorf("reordering the endpoints caused a change: %v", c)
	}
	c = set(t, p, a)
	for k := range c.Elements {
		if k.Map == Services && c.Elements[k].Is.Chain != refuseChain {
			t.Errorf("%v%s without endpoints", k, c.Elements[k].Is.text(Services))
		}
	}
}

// The table can change between picking a slot and looking it up.
func TestVacatedSlotsKeepABackend(t *testing.T) {
	s := service("web")
	p := planOf(t, s, endpoint("10.64.1.1", "n2"), endpoint("10.64.1.2", "n2"), endpoint("10.64.1.3", "n2"))
	before := p.Wanted()
	set(t, p, s, endpoint("10.64.1.2", "n2"))
	after := p.Wanted()
	for k := range before.Elements {
		if v := after.Elements[k]; k.Map == Slots && v.Backend.Addr.String() != "10.64.1.2" {
			t.Errorf("slot %d has backend %v, want the remaining endpoint", k.Mark, v.Backend)
		}
	}
}

// The newer Service gets the frontend once the older one is deleted.
func TestAnOlderServiceKeepsItsFrontend(t *testing.T) {
	createdAt := func(name string, since int64) *corev1.Service {
		return service(name, func(s *corev1.Service) {
			s.CreationTimestamp = metav1.Unix(since, 0)
			s.Spec.ExternalIPs = []string{"203.0.113.9"}
			s.Spec.ClusterIP = "10.96.1." + fmt.Sprint(since)
		})
	}
	young, old := createdAt("a", 20), createdAt("b", 10)
	p := planOf(t, young, endpoint("10.64.0.2", "n1"))
	c, lost, err := p.Set("default/b", Compute(old, []*discoveryv1.EndpointSlice{slice(old, endpoint("10.64.0.3", "n1"))}, env.Node, ""))
	front := Key{Map: Services, Addr: Addr{203, 0, 113, 9}, Proto: TCP, Port: 80}
	if d := cmp.Diff([]Lost{{"default/a", front, "default/b"}}, lost); d != "" || err != nil {
		t.Error(d, err)
	}
	for s, addr := range map[*corev1.Service]string{old: "10.64.0.3", young: "10.64.0.2"} {
		if _, again, err := p.Set("default/"+s.Name, Compute(s, []*discoveryv1.EndpointSlice{slice(s, endpoint(addr, "n1"))}, env.Node, "")); again != nil || err != nil {
			t.Errorf("a repeated Set reported lost frontends %v, error %v", again, err)
		}
	}
	if e := c.Elements[front]; e.Was == nil || e.Is == nil || !strings.HasSuffix(e.Is.Chain, "/b/tcp/80") {
		t.Errorf("the frontend did not move to the older Service: %v", e)
	}
	request := tcp(outsider, "203.0.113.9", 80)
	if got := newKernel(t, p.Wanted()).send(request).to.Addr.String(); got != "10.64.0.3" {
		t.Errorf("forwarded to %v, want the older Service's backend", got)
	}
	if _, _, err := p.Set("default/b", Service{}); err != nil {
		t.Fatal(err)
	}
	if got := newKernel(t, p.Wanted()).send(request).to.Addr.String(); got != "10.64.0.2" {
		t.Errorf("after the older Service was deleted: forwarded to %v, want 10.64.0.2", got)
	}
}

// UDP flows become stale when their port changes. After a repair, so do all untranslated flows to the
// Service range. A Flow selects conntrack entries to delete. Without Addr it is for the node port, without Backend it
// matches any backend, and Astray matches the untranslated connections to a range.
func TestStaleFlows(t *testing.T) {
	s := service("dns", udp, nodePort)
	ip := Addr{10, 96, 0, 20}
	one, two := endpoint("10.64.0.2", "n1"), endpoint("10.64.1.2", "n2")
	p := NewPlan(env, NewRules())
	to := func(backend Addr) []Flow {
		b := Backend{backend, 8080}
		return []Flow{{Proto: UDP, Port: 30080, Backend: b}, {Proto: UDP, Addr: ip, Port: 80, Backend: b}}
	}
	for i, step := range []struct {
		endpoints []discoveryv1.Endpoint
		want      []Flow
	}{
		{[]discoveryv1.Endpoint{one}, []Flow{{Proto: UDP, Port: 30080}, {Proto: UDP, Addr: ip, Port: 80}}},
		{[]discoveryv1.Endpoint{one, two}, nil},
		{[]discoveryv1.Endpoint{two}, to(Addr{10, 64, 0, 2})},
		{nil, to(Addr{10, 64, 1, 2})},
	} {
		if got := set(t, p, s, step.endpoints...).Flows; !slices.Equal(got, step.want) {
			t.Errorf("step %d: %v, want %v", i, got, step.want)
		}
	}
	tcp := service("web")
	set(t, p, tcp, one)
	if got := set(t, p, tcp, two).Flows; got != nil {
		t.Errorf("a TCP change has stale flows %v, want none", got)
	}
	kernel := p.Wanted()
	if got := p.Repair(kernel).Flows; got != nil {
		t.Errorf("an up-to-date table has stale flows %v, want none", got)
	}
	kernel.Chains["services"] = Chain{}
	if got, want := p.Repair(kernel).Flows, []Flow{{Astray: env.ServiceCIDR}}; !slices.Equal(got, want) {
		t.Errorf("a table without dispatch rules has stale flows %v, want %v", got, want)
	}
}

// A plan that adopts the kernel's table yields the same table.
func TestARestartChangesNothing(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	for range 50 {
		w := newWorld(r)
		for range 30 {
			w.step(t)
		}
		w.flush(t)
		again := NewPlan(env, w.kernel)
		for _, name := range slices.Sorted(maps.Keys(w.services)) {
			if _, _, err := again.Set(name, w.services[name]); err != nil {
				t.Fatal(err)
			}
		}
		again.Settle()
		if c := again.Repair(w.kernel); len(c.Elements)+len(c.Chains)+len(c.Stores) > 0 {
			t.Fatalf("a restart changes chains %v and elements %v", c.Chains, c.Elements)
		}
	}
}

// Changes yield the desired table whether applied singly or merged, and no slot belongs to two ports.
func TestChangesAddUpToTheDesiredTable(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	for range 50 {
		w := newWorld(r)
		for range 40 {
			w.step(t)
		}
		w.flush(t)
		owners := map[uint32]string{}
		for name, at := range w.plan.ports {
			for slot := at.base; slot < at.end(); slot++ {
				if other, ok := owners[slot]; ok {
					t.Fatalf("slot %d belongs to both %s and %s", slot, name, other)
				}
				owners[slot] = name
			}
		}
	}
}

// world is a plan and a simulated table, to which it applies the plan's changes in random batches.
type world struct {
	r        *rand.Rand
	plan     *Plan
	kernel   Rules
	services map[string]Service
	waiting  Change
}

func newWorld(r *rand.Rand) *world {
	w := &world{r: r, kernel: NewRules(), services: map[string]Service{}}
	w.plan = NewPlan(env, w.kernel)
	w.plan.Settle()
	w.waiting = w.plan.Repair(w.kernel)
	return w
}

func (w *world) step(t *testing.T) {
	n := w.r.IntN(6)
	name := fmt.Sprintf("s%d", n)
	s := service(name, func(s *corev1.Service) {
		s.CreationTimestamp = metav1.Unix(int64(n%3), 0)
		s.Spec.ClusterIP = fmt.Sprintf("10.96.0.%d", 20+w.r.IntN(4))
		for _, f := range []func(*corev1.Service){udp, nodePort, loadBalancer, externalLocal, internalLocal, sticky} {
			if w.r.IntN(3) == 0 {
				f(s)
			}
		}
	})
	var endpoints []discoveryv1.Endpoint
	for range w.r.IntN(9) {
		e := endpoint(fmt.Sprintf("10.64.0.%d", 2+w.r.IntN(12)), []string{"", "n1", "n2"}[w.r.IntN(3)])
		switch w.r.IntN(5) {
		case 0:
			unready(&e.Conditions)
		case 1:
			terminating(&e.Conditions)
		}
		endpoints = append(endpoints, e)
	}
	computed := compute(t, s, endpoints...)
	if w.r.IntN(5) == 0 {
		computed = Service{}
	}
	w.services[s.Namespace+"/"+name] = computed
	c, _, err := w.plan.Set(s.Namespace+"/"+name, computed)
	if err != nil {
		t.Fatal(err)
	}
	w.waiting = w.waiting.Then(c)
	if w.r.IntN(3) == 0 {
		w.flush(t)
	}
}

func (w *world) flush(t *testing.T) {
	if err := w.kernel.Apply(w.waiting); err != nil {
		t.Fatal(err)
	}
	w.waiting = Change{}
	if d := cmp.Diff(w.plan.Wanted().String(), w.kernel.String()); d != "" {
		t.Fatal(d)
	}
}

// A port without slots rejects connections, and recovers once slots are free.
func TestNoMoreSlots(t *testing.T) {
	p := NewPlan(env, NewRules())
	all, err := p.blocks.allocate(int(SlotMask))
	if err != nil {
		t.Fatal(err)
	}
	s := service("web")
	computed := Compute(s, []*discoveryv1.EndpointSlice{slice(s, endpoint("10.64.0.2", "n1"))}, env.Node, "")
	if _, _, err := p.Set("default/web", computed); err == nil || !strings.Contains(err.Error(), "port 80 of service default/web") {
		t.Errorf("got error %v, want one that names the port", err)
	}
	if got := newKernel(t, p.Wanted()).send(tcp(pod, "10.96.0.20", 80)); got.verdict != "refused" {
		t.Errorf("without slots: %v, want refused", got)
	}
	p.blocks = slotAllocator{}
	p.blocks.releaseRange(all.base, 16)
	if _, _, err := p.Set("default/web", computed); err != nil {
		t.Error(err)
	}
	if got := newKernel(t, p.Wanted()).send(tcp(pod, "10.96.0.20", 80)); got.verdict != "forwarded" {
		t.Errorf("with slots: %v, want forwarded", got)
	}
}

// After a restart, the gaps between adopted blocks are freed as blocks larger than most ports need. A block is {base,
// size}, and SlotMask is the last slot. Sizes are powers of two, so a request for 3 slots gets 4.
func TestLargeBlocksAreSplitWhenSlotsRunOut(t *testing.T) {
	var b slotAllocator
	b.adopt(map[string]block{"first": {0, 4}, "last": {SlotMask, 1}})
	given := map[uint32]bool{}
	for range 1000 {
		x, err := b.allocate(3)
		if err != nil {
			t.Fatal(err)
		}
		if x.size != 4 || x.base%4 != 0 || x.base < 4 || x.end() > SlotMask || given[x.base] {
			t.Fatalf("invalid or duplicate block %v after %d allocations", x, len(given))
		}
		given[x.base] = true
	}
}

// Blocks are read from the kernel's table, to which another program may have written anything. A valid block's size is
// a power of two, and its base is a multiple of that size.
func TestInvalidBlocksAreNotAdopted(t *testing.T) {
	var b slotAllocator
	got := b.adopt(map[string]block{
		"a": {0, 4}, "overlaps": {2, 2}, "crooked": {5, 4}, "no power": {8, 3}, "empty": {8, 0},
		"b": {16, 8}, "too far": {SlotMask, 2}, "wraps": {1 << 31, 1 << 31},
	})
	if d := cmp.Diff(map[string]block{"a": {0, 4}, "b": {16, 8}}, got, cmp.AllowUnexported(block{})); d != "" {
		t.Error(d)
	}
	seen := map[uint32]bool{}
	for range 3 { // the gaps between adopted blocks are allocated too
		x, err := b.allocate(4)
		if err != nil {
			t.Fatal(err)
		}
		for s := x.base; s < x.end(); s++ {
			if seen[s] || s < 4 || s >= 16 && s < 24 {
				t.Errorf("slot %d was allocated twice", s)
			}
			seen[s] = true
		}
	}
}

// TestGolden compares the table for each type of Service with a golden file.
func TestGolden(t *testing.T) {
	three := []discoveryv1.Endpoint{endpoint("10.64.0.2", "n1"), endpoint("10.64.0.3", "n1"), endpoint("10.64.1.2", "n2")}
	for name, c := range map[string]struct {
		service   *corev1.Service
		endpoints []discoveryv1.Endpoint
	}{
		"clusterip":      {service("web"), three},
		"none":           {service("web", nodePort), nil},
		"nodeport-local": {service("web", nodePort, externalLocal), three},
		"loadbalancer": {service("web", loadBalancer, func(s *corev1.Service) {
			s.Spec.LoadBalancerSourceRanges = []string{"198.51.100.0/24"}
		}), three},
		"affinity": {service("web", nodePort, sticky, internalLocal), three},
	} {
		t.Run(name, func(t *testing.T) {
			got := planOf(t, c.service, c.endpoints...).Wanted().String()
			file := filepath.Join("testdata", name+".txt")
			if *update {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if d := cmp.Diff(string(want), got); d != "" {
				t.Error(d)
			}
		})
	}
}

// Chain names stay within the kernel's limit, and remain unique.
func TestChainNamesFit(t *testing.T) {
	long := strings.Repeat("n", 63)
	a := service(long, func(s *corev1.Service) { s.Namespace = long })
	b := a.DeepCopy()
	b.Spec.Ports[0].Port = 81
	x, y := portName(a, a.Spec.Ports[0]), portName(b, b.Spec.Ports[0])
	if len(sourcesChain+x) > 127 || x == y {
		t.Errorf("the names %s and %s must differ and fit into 127 bytes", x, y)
	}
}

// Any lists the endpoints for the traffic policy Cluster. No IPv4 endpoint is ready, so the terminating one is used and
// marked as Leaving. Self means that the endpoint can be its own client on this node.
func TestEndpointsRecordPodAndTermination(t *testing.T) {
	s := service("web")
	got := Compute(s, []*discoveryv1.EndpointSlice{
		slice(s, endpoint("10.64.0.2", "n1", terminating)),
		slice(s, endpoint("10.64.0.2", "n1", unready), endpoint("10.64.0.5", "n1", unready)),
		{AddressType: discoveryv1.AddressTypeIPv6, Ports: slice(s).Ports, Endpoints: []discoveryv1.Endpoint{endpoint("2001:db8::1", "n1")}},
	}, env.Node, "")
	want := []Endpoint{{Backend: Backend{Addr{10, 64, 0, 2}, 8080}, Local: true, Self: true, Pod: "uid-10.64.0.2", Leaving: true}}
	if d := cmp.Diff(want, got.Ports[0].Any); d != "" {
		t.Error(d)
	}
}
