package addresses

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
)

// The leader allocates floating (virtual) IPs from a pool. An address's owner is the API or a Service, and its
// holder is the node that announces it. An owner's IPv4 and IPv6 addresses should have the same holder.
//
// The IPv4 subnet, lan in state_test.go, is 10.0.0.0/24, so n2 has 10.0.0.2 and fd00::2.

var lan6 = netip.MustParsePrefix("fd00::/64")

// dualStackWorld has the nodes n1 (the leader) to n3, which have the addresses 1 to 3 of both subnets.
type dualStackWorld struct {
	planInput
	t       *testing.T
	state   state
	now     time.Time
	answers map[string]bool // the addresses that respond to the leader's ARP and NDP probes
}

func newDualStackWorld(t *testing.T, pool string) *dualStackWorld {
	w := &dualStackWorld{t: t, now: time.Unix(1e9, 0), answers: map[string]bool{}}
	w.pool, w.state = mustPool(pool), newState("n1", w.now)
	for i := 1; i <= 3; i++ {
		addresses := []netip.Addr{onLAN(i), netip.MustParseAddr(fmt.Sprint("fd00::", i))}
		w.nodes = append(w.nodes, node{name: fmt.Sprint("n", i), addresses: addresses, ready: true})
		w.answers[addresses[0].String()], w.answers[addresses[1].String()] = true, true
	}
	w.nodes[0].journalID, w.nodes[0].excluded = "n1", true // the only server; it holds no Service's address
	return w
}

// expose adds a LoadBalancer Service in the namespace a.
func (w *dualStackWorld) expose(name string, port int32, annotations map[string]string, families ...corev1.IPFamily) {
	w.services = append(w.services, withEndpoints(w.pool.Serves(floating.RequestsOf(&corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: name, Annotations: annotations},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, IPFamilies: families, Ports: []corev1.ServicePort{{Port: port}}},
	})), nil)...)
}

// expect plans and probes until nothing changes, and compares an owner's allocations, written as ADDRESS@NODE.
func (w *dualStackWorld) expect(owner floating.Owner, want string) {
	w.t.Helper()
	for range 8 {
		var r probeRound
		w.table, r = w.state.plan(w.planInput, w.now)
		results := map[netip.Addr]floating.ProbeResult{}
		for _, a := range slices.Concat(r.nodes, r.vacant) {
			results[a] = floating.ProbeResult{Subnet: clusternet.Select(clusternet.FamilyOf(a), lan, lan6), Answered: w.answers[a.String()]}
		}
		w.now, w.sequence = w.now.Add(probeEvery), w.sequence+1
		w.state.recordProbes(r, results, nil, w.now)
	}
	var got []string
	for _, a := range w.table.Allocations {
		if a.Owner == owner {
			got = append(got, a.Address.String()+"@"+a.Node)
		}
	}
	if strings.Join(got, " ") != want {
		w.t.Errorf("%s has %q, want %q", owner, got, want)
	}
}

// The API gets the first free address of each family, and web the next. In IPv6 these are ::5 and ::6, because the
// nodes and another host use ::1 to ::4. Both of web's addresses move when its holder stops responding in one family.
func TestBothFamiliesHaveOneHolder(t *testing.T) {
	w, web := newDualStackWorld(t, "10.0.0.200-10.0.0.205,fd00::/64"), floating.ServiceOwner("a", "web")
	w.answers["fd00::4"] = true // another host
	w.expose("web", 80, nil, corev1.IPv4Protocol, corev1.IPv6Protocol)
	w.expect(web, "10.0.0.201@n2 fd00::6@n2")
	w.expect(floating.API, "10.0.0.200@n1 fd00::5@n1")

	w.answers["fd00::2"] = false
	w.expect(web, "10.0.0.201@n3 fd00::6@n3")

	w.answers["fd00::2"], w.nodes[1].addresses = true, w.nodes[1].addresses[:1]
	w.answers["10.0.0.3"], w.answers["fd00::3"] = false, false
	w.expect(web, "10.0.0.201@n2 fd00::6@") // IPv4 does not wait for a node with IPv6

	w.answers["10.0.0.3"], w.answers["fd00::3"] = true, true
	w.expect(web, "10.0.0.201@n3 fd00::6@n3")
}

// The cordoned leader is the only other node, so it takes over when the holder stops responding.
func TestAnIPv6AddressFailsOverWithoutAThirdNode(t *testing.T) {
	w, web := newDualStackWorld(t, "fd00::/64"), floating.ServiceOwner("a", "web")
	w.nodes, w.nodes[0].excluded, w.nodes[0].cordoned = w.nodes[:2], false, true
	w.expose("web", 80, map[string]string{"metallb.io/loadBalancerIPs": "fd00::a:b:c:d"}, corev1.IPv6Protocol)
	w.expect(web, "fd00::a:b:c:d@n2")
	// The API's primary family is IPv4, so it gets no address from a pool that has only IPv6.
	w.expect(floating.API, "")
	clear(w.answers)
	w.expect(web, "fd00::a:b:c:d@n1")
}

func TestAddingIPv6ToThePoolMovesNothing(t *testing.T) {
	w := newDualStackWorld(t, "10.0.0.200")
	w.expect(floating.API, "10.0.0.200@n1")
	before := w.table.Of(floating.API)
	w.pool = mustPool("10.0.0.200,fd00::200")
	w.expect(floating.API, "10.0.0.200@n1 fd00::200@n1")
	if after := w.table.Of(floating.API); after != before {
		t.Errorf("%+v became %+v", before, after)
	}
}

func TestServicesThatShareOneAddressHaveOneHolderForAll(t *testing.T) {
	w := newDualStackWorld(t, "10.0.0.200-10.0.0.205,fd00::200-fd00::205")
	for i, name := range []string{"x", "y"} {
		annotations := map[string]string{"metallb.io/allow-shared-ip": "key", "metallb.io/loadBalancerIPs": fmt.Sprintf("10.0.0.%d,fd00::205", 204+i)}
		w.expose(name, int32(80+i), annotations, corev1.IPv4Protocol, corev1.IPv6Protocol)
	}
	w.expect(floating.ServiceOwner("a", "x"), "10.0.0.204@n2 fd00::205@n2")
	w.expect(floating.ServiceOwner("a", "y"), "10.0.0.205@n2 fd00::205@n2")
}

// The ingress accepts any IPv4 address here, so it must not take the one that a Service requests.
func TestTheIngressIsPinnedOnlyInIPv6(t *testing.T) {
	w := newDualStackWorld(t, "10.0.0.200-10.0.0.209,fd00::200-fd00::209")
	w.nodes[1].ingressPorts = 2 // only n2 runs a proxy
	w.ingress = floating.IngressSettings{Addresses: []netip.Addr{netip.MustParseAddr("fd00::200")}, SharedWith: []string{"a"}}
	w.expose("git", 22, map[string]string{"metallb.io/loadBalancerIPs": "10.0.0.200,fd00:0::200"}, corev1.IPv4Protocol, corev1.IPv6Protocol)
	w.expect("service/a/git", "10.0.0.200@n2 fd00::200@n2")
	w.expect(floating.API, "10.0.0.201@n1 fd00::201@n1")
	w.expect(floating.Ingress, "10.0.0.202@n2 fd00::200@n2")
}
