package ruleset

import (
	"encoding/json"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/addrtest"
)

// From ruleset_test.go: env is node n1, with the pod range 10.64.0.0/10. service has the cluster IP 10.96.0.20, port 80
// and target port 8080, and nodePort adds port 30080. tcp(from, to, port) is a packet, which comes from a local pod,
// from the node (nodeIP), or from outsider (198.51.100.7).

// family is the one into which [compute] and [kernel] translate the tests' IPv4 addresses.
var family addrtest.Family

// TestIPv6 repeats the tests that do not depend on the family.
func TestIPv6(t *testing.T) {
	defer func(was Env) { env, family = was, addrtest.IPv4 }(env)
	family = addrtest.IPv6
	env = translatedEnv(family)
	for name, test := range map[string]func(*testing.T){
		"ForwardingFollowsTrafficPolicies": TestForwardingFollowsTrafficPolicies, "ExternalAddressesInTheClustersRanges": TestExternalAddressesInTheClustersRangesAreNotForwarded,
		"RoundRobin": TestRoundRobin, "AClientKeepsItsBackend": TestAClientKeepsItsBackend, "ChangesAreMinimal": TestChangesAreMinimal,
		"HeldConnections": TestHeldConnections, "ARestartChangesNothing": TestARestartChangesNothing, "ChangesAddUpToTheDesiredTable": TestChangesAddUpToTheDesiredTable,
		"PluginNetwork": TestPluginNetwork, "OtherProxy": TestOtherProxy,
	} {
		t.Run(name, test)
	}
}

func translatedEnv(f addrtest.Family) Env {
	e := env
	e.Family, e.ServiceCIDR, e.ClusterCIDR = f.Family(), f.Prefix(e.ServiceCIDR), f.Prefix(e.ClusterCIDR)
	return e
}

func translated[T any](t *testing.T, f addrtest.Family, object *T) (out *T) {
	text, err := json.Marshal(object)
	if err == nil {
		err = json.Unmarshal([]byte(f.Text(string(text))), &out)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func sliceIn(t *testing.T, f addrtest.Family, s *corev1.Service, endpoints ...discoveryv1.Endpoint) *discoveryv1.EndpointSlice {
	out := translated(t, f, slice(s, endpoints...))
	out.AddressType = f.Family().AddressType()
	return out
}

func compute(t *testing.T, s *corev1.Service, endpoints ...discoveryv1.Endpoint) Service {
	return ComputeFor(family.Family(), translated(t, family, s), []*discoveryv1.EndpointSlice{sliceIn(t, family, s, endpoints...)}, env.Node, "")
}

// expectOutcomes sends each packet through the interpreter in trace_test.go. In an outcome, "masked" means masqueraded,
// and "passed" that no Service has translated the packet.
func expectOutcomes(t *testing.T, rules Rules, want map[packet]string) {
	t.Helper()
	for p, want := range want {
		if got := newKernel(t, rules, nodeIP, gateway, "fe80::1").send(p).String(); got != want {
			t.Errorf("from %v to %v:%d: %s, want %s in\n%s", p.from, p.to, p.port, got, want, rules)
		}
	}
}

// A family is served if the Service has a cluster IP in it. allowed is whether an external client then passes
// loadBalancerSourceRanges: ranges of only one family block the other completely.
func TestEachTableHasOnlyItsFamily(t *testing.T) {
	defer func() { family = addrtest.IPv4 }()
	const four, six = "10.96.0.20", "fd77:a:60::14"
	for name, c := range map[string]struct {
		clusterIPs, sources []string
		served, allowed     [2]bool // by family
	}{
		"IPv4":                 {[]string{four}, nil, [2]bool{true, false}, [2]bool{true, false}},
		"IPv6":                 {[]string{six}, nil, [2]bool{false, true}, [2]bool{false, true}},
		"IPv6 first":           {[]string{six, four}, nil, [2]bool{true, true}, [2]bool{true, true}},
		"IPv4 source ranges":   {[]string{four, six}, []string{"0.0.0.0/0"}, [2]bool{true, true}, [2]bool{true, false}},
		"IPv6 source ranges":   {[]string{four, six}, []string{"::/0"}, [2]bool{true, true}, [2]bool{false, true}},
		"ranges of both kinds": {[]string{four, six}, []string{"198.51.100.0/24", "fd77:c6:33:64::/64"}, [2]bool{true, true}, [2]bool{true, true}},
	} {
		s, backend := service("web", nodePort), endpoint("10.64.1.2", "n2")
		s.Spec.ClusterIP, s.Spec.ClusterIPs, s.Spec.LoadBalancerSourceRanges = c.clusterIPs[0], c.clusterIPs, c.sources
		s.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "203.0.113.5"}, {IP: addrtest.IPv6.Text("203.0.113.5")}}
		both := []*discoveryv1.EndpointSlice{sliceIn(t, addrtest.IPv4, s, backend), sliceIn(t, addrtest.IPv6, s, backend)}
		addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
			family = f
			p := NewPlan(translatedEnv(f), NewRules())
			if _, _, err := p.Set("web", ComputeFor(f.Family(), s, both, env.Node, "")); err != nil {
				t.Fatal(name, err)
			}
			const forwarded = "forwarded to 10.64.1.2:8080"
			inside, outside, balancer := "refused", "passed", "passed"
			if c.served[f] {
				inside, outside, balancer = forwarded, forwarded+" masked", "dropped"
			}
			if c.allowed[f] {
				balancer = outside
			}
			t.Log(name)
			expectOutcomes(t, p.Wanted(), map[packet]string{tcp(pod, four, 80): inside, tcp(outsider, nodeIP, 30080): outside, tcp(outsider, "203.0.113.5", 80): balancer})
			if f == addrtest.IPv6 {
				expectOutcomes(t, p.Wanted(), map[packet]string{tcp(nodeIP, "::1", 30080): "passed", tcp("fe80::2", "fe80::1", 30080): "passed"})
			}
		})
	}
}

// A CNI plugin masquerades the traffic that leaves the cluster, so these rules do not. A Service's clients from outside
// the pod range are still masqueraded.
func TestPluginNetwork(t *testing.T) {
	e := env
	e.CNI = true
	p := NewPlan(e, NewRules())
	set(t, p, service("web"), endpoint("10.64.1.2", "n2"))
	expectOutcomes(t, p.Wanted(), map[packet]string{
		tcp(pod, "10.96.0.20", 80):          "forwarded to 10.64.1.2:8080",
		tcp(nodeIP, "10.96.0.20", 80):       "forwarded to 10.64.1.2:8080 masked",
		tcp("172.20.0.5", "10.96.0.20", 80): "forwarded to 10.64.1.2:8080 masked",
		tcp(pod, "203.0.113.80", 80):        "passed",
	})
}

// When another program, such as kube-proxy, takes over Services, their rules are removed. Masquerading for pods stays.
func TestOtherProxy(t *testing.T) {
	e := env
	e.OtherProxy = true
	kernel := planOf(t, service("web", nodePort), endpoint("10.64.1.2", "n2")).Wanted()
	p := NewPlan(e, kernel)
	p.Settle()
	if err := kernel.Apply(p.Repair(kernel)); err != nil || len(kernel.Elements) > 0 || strings.Contains(kernel.String(), "reject") {
		t.Errorf("error %v; want no Service rules, got:\n%s", err, kernel)
	}
	expectOutcomes(t, kernel, map[packet]string{
		tcp(nodeIP, "10.96.0.20", 80): "passed",
		tcp(outsider, nodeIP, 30080):  "passed",
		tcp(pod, "203.0.113.80", 80):  "passed masked",
	})
}

// 32.1.13.184 has the same leading bytes as 2001:db8::, and must still be a different map key.
func TestAddrKeepsItsFamily(t *testing.T) {
	seen := map[Addr]bool{}
	for _, text := range []string{"0.0.0.0", "::", "32.1.13.184", "2001:db8::", "2001:db8::1"} {
		ip := netip.MustParseAddr(text)
		a, ok := AddrOf(ip)
		if !ok || a.IP() != ip || a.Family() != clusternet.FamilyOf(ip) || seen[a] {
			t.Errorf("%s becomes %v; want a distinct Addr with the same IP", text, a)
		}
		seen[a] = true
	}
}

// The ingress connects to a hostNetwork backend on its node from gateway, the node's address in the pod range.
func TestTheNodeReachesItselfFromThePodRangeWithoutMasquerading(t *testing.T) {
	expectOutcomes(t, NewPlan(env, NewRules()).Wanted(), map[packet]string{
		tcp(gateway, nodeIP, 8123):   "passed",
		tcp(gateway, outsider, 8123): "passed masked",
	})
}
