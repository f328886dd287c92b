package controltest_test

import (
	"context"
	"fmt"
	"net/netip"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/addresses"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
)

// These tests cover floating (virtual) IPs, which the leader allocates from the pool given to setPool. The API gets the
// first address of each family. Without a usable pool, a LoadBalancer Service gets the nodes' own addresses.
// wantFloatingAddresses (addresses_test.go) checks the Service's status in both cases.
//
// bothFamilies (dualstack_test.go) turns on IPv6, with pods in fd77:1::/56 and Services in fd77:2::/124. w.want checks
// that its first argument contains the others, and w.Why is the output of "troupe why".

// routedPool is a network in which the leader can probe nothing.
type routedPool struct{}

func (routedPool) Probe(_ context.Context, targets []netip.Addr) (map[netip.Addr]floating.ProbeResult, error) {
	results := map[netip.Addr]floating.ProbeResult{}
	for _, a := range targets {
		results[a] = floating.ProbeResult{}
	}
	return results, nil
}

// runWithAnIPv6Node starts a control tree whose one node has both families and serves port 80.
func runWithAnIPv6Node(t *testing.T, options clusternet.Options, body func(w gatewayWorld)) {
	var d actors.ControlDeps
	d.Options = options
	controltest.RunWith(t, d, func(w *controltest.World) {
		w.Put(&corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: "leader", Annotations: map[string]string{
				clusternet.Annotation: clusternet.Node{IPv6: options.DualStack()}.String(), ingressapi.NodeAnnotation: ingressapi.NodeStatus{Ports: []uint16{80}}.Annotation(),
			}},
			Spec: corev1.NodeSpec{PodCIDR: "10.244.0.0/24", PodCIDRs: []string{"10.244.0.0/24", "fd77:1::/64"}},
			Status: corev1.NodeStatus{
				Addresses:  []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "203.0.113.1"}, {Type: corev1.NodeInternalIP, Address: "2001:db8::1"}},
				Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
			},
		})
		body(gatewayWorld{w})
	}, builtin.FloatingAddresses(addresses.Host{Prober: routedPool{}, APIPort: 7420}, nil, ""))
}

// A pool with only IPv6 addresses does not serve this Service, whose primary family is IPv4. An IPv4 pool gives it one
// address, and a pool with both families two.
func TestADualStackLoadBalancerFollowsThePool(t *testing.T) {
	runWithAnIPv6Node(t, bothFamilies, func(g gatewayWorld) {
		w := g.World
		w.Create(service("web", loadBalancer, func(s *corev1.ServiceSpec) {
			s.IPFamilies, s.IPFamilyPolicy = []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv6Protocol}, new(corev1.IPFamilyPolicyRequireDualStack)
			s.ClusterIP, s.ClusterIPs = api.AnyClusterIP, []string{api.AnyClusterIP, api.AnyClusterIP6}
		}))
		for _, c := range []struct {
			pool string
			want []string
			why  string
		}{
			{"2001:db8::200", []string{"203.0.113.1", "2001:db8::1"}, ""},
			{"203.0.113.200/31", []string{"203.0.113.201"}, "no floating IPv6 address"},
			{"203.0.113.200/31,2001:db8::200/127", []string{"203.0.113.201", "2001:db8::201"}, "node leader holds its address 2001:db8::201"},
		} {
			setPool(w, "leader", c.pool)
			w.Advance(time.Second)
			wantFloatingAddresses(w, "web", c.want...)
			expectServiceWhy(w, "web", c.why)
		}
	})
}

func TestAnIPv4ClusterIgnoresAnIPv6Pool(t *testing.T) {
	runWithAnIPv6Node(t, clusternet.Options{}, func(w gatewayWorld) {
		setPool(w.World, "leader", "203.0.113.200,2001:db8::200")
		if w.Advance(time.Second); w.Get(floating.Key) != nil {
			t.Errorf("got the allocations %v, want none", w.Get(floating.Key))
		}
		w.want(fmt.Sprint(w.Reasons("default", "leader")), "AddressPoolIgnored")
	})
}

func TestAGatewayHasBothFamilies(t *testing.T) {
	runWithAnIPv6Node(t, bothFamilies, func(w gatewayWorld) {
		w.installCRDs()
		w.createClass()
		gateway := w.create("Gateway", "web", "spec: {gatewayClassName: troupe, listeners: [{name: http, port: 80, protocol: HTTP}]}")
		w.want(w.status(gateway), `"value":"203.0.113.1"},{"type":"IPAddress","value":"2001:db8::1"`)
		slice, _ := w.Get(api.Key{Resource: "endpointslices.discovery.k8s.io", Namespace: "kube-system", Name: "troupe-ingress-http-ipv6"}).(*discoveryv1.EndpointSlice)
		// The built-in ingress has an IPv6 cluster IP. Its endpoint is the first address of the node's pod CIDR.
		w.want(fmt.Sprint(w.Get(ingressnet.Service).(*corev1.Service).Spec.ClusterIPs, slice), "fd77:2::", "[fd77:1::1]")

		setPool(w.World, "leader", "203.0.113.200/30,2001:db8::200/120")
		w.Advance(time.Second)
		w.want(w.Why(gateway), "is served at 203.0.113.201 and 2001:db8::201")
		summary, _ := gatewayapi.SummaryOf(w.Get(gatewayapi.ConfigKey(gateway)))
		w.want(summary.Address6.String(), "2001:db8::201")

		specific := w.create("Gateway", "specific", "spec: {gatewayClassName: troupe, addresses: [{value: '2001:db8::2ff'}], listeners: [{name: http, port: 80, protocol: HTTP}]}")
		w.want(w.Why(specific), "is served at 203.0.113.202 and 2001:db8::2ff")
	})
}

// A host process on n1 listens on port 22. Troupe's rules can leave out that one port. Another proxy, such as
// kube-proxy, would forward all ports of a published address, so n1's address is then withdrawn.
func TestWithAnotherProxyAnAddressHasAllPortsOrNone(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNodeAt(w, "n1", "192.0.2.1")
		addNodeAt(w, "n2", "192.0.2.2")
		reserve(w, "n1", `{"addresses": ["192.0.2.1"], "tcp": ["0.0.0.0:22"]}`)
		w.Create(service("web", loadBalancer, func(s *corev1.ServiceSpec) {
			s.Ports = []corev1.ServicePort{{Name: "http", Port: 80, Protocol: corev1.ProtocolTCP}, {Name: "ssh", Port: 22, Protocol: corev1.ProtocolTCP}}
		}))
		wantFloatingAddresses(w, "web", "192.0.2.1", "192.0.2.2")
		controltest.Update(w, nodeKey("n2"), func(n *corev1.Node) {
			n.Annotations[clusternet.Annotation] = clusternet.Node{NoServiceRules: true}.String()
		})
		wantFloatingAddresses(w, "web", "192.0.2.2")
	})
}
