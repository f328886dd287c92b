package controltest_test

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/addresses"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/ingressapi"
)

// With an address pool, the leader allocates a floating (virtual) IP to the API, which gets the first, and to each
// LoadBalancer Service. It grants each address to one node, the holder, and probes the LAN for failed holders and
// foreign hosts. Without a pool, a Service gets the nodes' own addresses. w.Why is the output of "troupe why".
//
// Events are written as "REASON×COUNT". floating.Key names the stored table of allocations. w.Journal.Hub() is the
// cluster state, whose Seq counts all writes.

// lan is a subnet in which the listed hosts answer.
type lan struct {
	mu     sync.Mutex
	hosts  []string
	rounds int
	link   lanLink
}

// lanLink is the state of the leader's interface in the subnet.
type lanLink int

const (
	attached lanLink = iota
	noCarrier
	detached
)

func (l *lan) setLink(to lanLink) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.link = to
}

func (l *lan) set(hosts ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hosts = hosts
}

func (l *lan) probes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.rounds
}

func (l *lan) Probe(_ context.Context, targets []netip.Addr) (map[netip.Addr]floating.ProbeResult, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rounds++
	results := map[netip.Addr]floating.ProbeResult{}
	for _, a := range targets {
		switch l.link {
		case attached:
			results[a] = floating.ProbeResult{Subnet: netip.MustParsePrefix("10.0.0.0/24"), Answered: slices.Contains(l.hosts, a.String())}
		case detached:
			results[a] = floating.ProbeResult{}
		}
	}
	return results, nil
}

// runOnLAN starts a control tree with the servers leader, n2 and n3. Their addresses are 10.0.0.1 to 10.0.0.3. The
// control tree is the set of the leader's controllers, and runs in virtual time here.
func runOnLAN(t *testing.T, body func(w *controltest.World, l *lan)) {
	l := &lan{hosts: []string{"10.0.0.2", "10.0.0.3"}}
	controltest.RunWith(t, actors.ControlDeps{}, func(w *controltest.World) {
		for i, name := range []string{"leader", "n2", "n3"} {
			w.Put(&corev1.Node{
				ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{api.JournalAnnotation: name}},
				Status: corev1.NodeStatus{
					Addresses:  []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: fmt.Sprint("10.0.0.", i+1)}},
					Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
				},
			})
		}
		body(w, l)
	}, builtin.FloatingAddresses(addresses.Host{Prober: l, APIPort: 7420}, nil, ""))
}

// setPool publishes a server's address pool setting, as its agent does.
func setPool(w *controltest.World, node, pool string) {
	controltest.Update(w, nodeKey(node), func(n *corev1.Node) { n.Annotations[floating.PoolAnnotation] = pool })
}

// exposeOnAddress creates a LoadBalancer Service that requests ip, or any address if ip is empty.
func exposeOnAddress(w *controltest.World, name, ip string) {
	w.Create(&corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, LoadBalancerIP: ip, Ports: []corev1.ServicePort{{Port: 80}}},
	})
}

func wantFloatingAddresses(w *controltest.World, name string, want ...string) {
	w.T.Helper()
	var got []string
	for _, i := range w.Get(serviceKey(name)).(*corev1.Service).Status.LoadBalancer.Ingress {
		got = append(got, i.IP)
	}
	if !slices.Equal(got, want) {
		w.T.Errorf("%s has the addresses %v, want %v", name, got, want)
	}
}

// wantAddressProblem checks that a Service has no address, one Event with reason, and text in its explanation.
func wantAddressProblem(w *controltest.World, name, reason, text string) {
	w.T.Helper()
	wantFloatingAddresses(w, name)
	if got := w.Reasons("default", name); !slices.Contains(got, reason+"×1") {
		w.T.Errorf("%s has the events %v, want %s", name, got, reason)
	}
	if got := w.Why(serviceKey(name)); !strings.Contains(got, text) {
		w.T.Errorf("why %s: %q lacks %q", name, got, text)
	}
}

// holders returns the nodes that are granted ip.
// An address goes to the first eligible node with the fewest addresses. The API's is therefore on leader, the first
// Service's on n2, and the second's on n3.
func holders(w *controltest.World, ip string) (names []string) {
	for _, n := range controltest.List[*corev1.Node](w, "nodes", "") {
		if slices.ContainsFunc(floating.GrantsOf(n), func(g floating.Grant) bool { return g.Address.String() == ip }) {
			names = append(names, n.Name)
		}
	}
	return names
}

func TestThePoolComesAndGoes(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, l *lan) {
		exposeOnAddress(w, "web", "")
		w.Advance(time.Minute)
		wantFloatingAddresses(w, "web", "10.0.0.1", "10.0.0.2", "10.0.0.3")
		if w.Get(floating.Key) != nil || l.probes() > 0 {
			t.Errorf("without a pool: the table is %v, after %d probes", w.Get(floating.Key), l.probes())
		}

		setPool(w, "n2", "10.0.0.200-10.0.0.209")
		wantFloatingAddresses(w, "web", "10.0.0.201")
		if got, want := floating.Read(w.Journal.Hub()).APIEndpoint().String(), "10.0.0.200:7420"; got != want {
			t.Errorf("the API is at %q, want %q", got, want)
		}

		setPool(w, "n3", "10.0.0.100-10.0.0.109")
		wantFloatingAddresses(w, "web", "10.0.0.201")
		if got := w.Reasons("default", "n3"); !slices.Contains(got, "AddressPoolIgnored×1") {
			t.Errorf("a server that disagrees has the events %v", got)
		}
		setPool(w, "n2", "")
		wantFloatingAddresses(w, "web", "10.0.0.101")

		setPool(w, "n3", "10.244.0.0/28") // in the pod range, and so ignored
		wantFloatingAddresses(w, "web", "10.0.0.101")
		setPool(w, "n3", "") // only an explicit NoPool removes the last pool
		wantFloatingAddresses(w, "web", "10.0.0.101")

		setPool(w, "n3", floating.NoPool)
		wantFloatingAddresses(w, "web", "10.0.0.1", "10.0.0.2", "10.0.0.3")
		if got := slices.Concat(holders(w, "10.0.0.100"), holders(w, "10.0.0.101")); len(got) > 0 {
			t.Errorf("%v still have grants", got)
		}
	})
}

func TestPendingServicesSayWhy(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, l *lan) {
		l.set("10.0.0.2", "10.0.0.3", "10.0.0.201")
		setPool(w, "leader", "10.0.0.200-10.0.0.203")
		exposeOnAddress(w, "fixed", "10.0.0.203")
		exposeOnAddress(w, "any", "")
		wantFloatingAddresses(w, "fixed", "10.0.0.203")
		wantFloatingAddresses(w, "any", "10.0.0.202")
		for name, ip := range map[string]string{"late": "", "twin": "10.0.0.203", "api": "10.0.0.200", "foreign": "10.0.0.201", "outside": "10.0.0.9"} {
			exposeOnAddress(w, name, ip)
		}
		wantAddressProblem(w, "late", catalog.AddressPoolExhausted, "every address of the pool 10.0.0.200-10.0.0.203 is in use")
		wantAddressProblem(w, "twin", catalog.AddressTaken, "allocated to the Service default/fixed")
		wantAddressProblem(w, "api", catalog.AddressTaken, "allocated to the API")
		wantAddressProblem(w, "foreign", catalog.AddressTaken, "used by a host on the network")
		wantAddressProblem(w, "outside", catalog.AddressNotInPool, "not in the address pool")

		w.Delete(serviceKey("fixed"))
		wantFloatingAddresses(w, "twin", "10.0.0.203")
		l.set("10.0.0.2", "10.0.0.3")
		w.Advance(time.Minute)
		wantFloatingAddresses(w, "foreign", "10.0.0.201")
		w.Delete(serviceKey("any"))
		wantFloatingAddresses(w, "late", "10.0.0.202")
	})
}

// The leader probes every 500 ms, so about 20 times in 10 s. Once its link is up, it finds a foreign host at 10.0.0.201
// and allocates the next address.
func TestAnAddressThatCannotBeProbedIsNotAllocated(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, l *lan) {
		l.set("10.0.0.2", "10.0.0.3", "10.0.0.201")
		l.setLink(noCarrier)
		setPool(w, "leader", "10.0.0.200-10.0.0.209")
		exposeOnAddress(w, "web", "")
		w.Advance(10 * time.Second)
		if wantFloatingAddresses(w, "web"); l.probes() > 25 {
			t.Errorf("%d probes in 10 s", l.probes())
		}
		l.setLink(attached)
		w.Advance(time.Second)
		wantFloatingAddresses(w, "web", "10.0.0.202")
	})
}

func TestAnAddressLeavesANodeInAnotherSubnetOnceItsSubnetIsKnown(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, l *lan) {
		l.setLink(detached)
		controltest.Update(w, nodeKey("n2"), func(n *corev1.Node) { n.Status.Addresses[0].Address = "10.9.0.2" })
		l.set("10.9.0.2", "10.0.0.3")
		setPool(w, "leader", "10.0.0.200-10.0.0.209")
		exposeOnAddress(w, "web", "")
		if got, want := holders(w, "10.0.0.201"), []string{"n2"}; !slices.Equal(got, want) {
			t.Fatalf("with an unknown subnet, the holders are %v, want %v", got, want)
		}
		l.setLink(attached)
		w.Advance(time.Minute)
		wantFloatingAddresses(w, "web", "10.0.0.201")
		if got, want := holders(w, "10.0.0.201"), []string{"n3"}; !slices.Equal(got, want) {
			t.Errorf("with a known subnet, the holders are %v, want %v", got, want)
		}
	})
}

// Probes and a restart of the controller write nothing. A deleted allocation table is rebuilt with the same
// addresses, although a lower one is free. Only the holder's failure moves the address.
func TestOnlyAFailureCausesWrites(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, l *lan) {
		setPool(w, "leader", "10.0.0.200-10.0.0.209")
		exposeOnAddress(w, "first", "")
		exposeOnAddress(w, "web", "")
		w.Delete(serviceKey("first"))
		const ip = "10.0.0.202"
		w.Advance(time.Minute)
		seq, probes := w.Journal.Hub().Seq(), l.probes()
		w.Fail("control/controllers/addresses")
		w.Advance(time.Minute)
		// A minute has about 120 rounds of probes.
		if w.Journal.Hub().Seq() != seq || l.probes()-probes < 100 {
			t.Errorf("%d writes during %d probes", w.Journal.Hub().Seq()-seq, l.probes()-probes)
		}

		w.Delete(floating.Key)
		wantFloatingAddresses(w, "web", ip)
		if got, want := holders(w, ip), []string{"n3"}; !slices.Equal(got, want) {
			t.Fatalf("after the table was deleted, the holders are %v, want %v", got, want)
		}

		l.set("10.0.0.2")
		w.Advance(time.Second)
		wantFloatingAddresses(w, "web", ip)
		if got, want := holders(w, ip), []string{"n2"}; !slices.Equal(got, want) {
			t.Errorf("after n3 failed, the holders are %v, want %v", got, want)
		}
		if got := w.Why(serviceKey("web")); !strings.Contains(got, "node n2 holds its address "+ip) {
			t.Errorf("why: %s", got)
		}
		if got, want := w.Reasons("default", "web"), []string{"AddressAssigned×1", "AddressAssigned×1"}; !slices.Equal(got, want) {
			t.Errorf("two holders gave the events %v, want %v", got, want)
		}
	})
}

func TestAnExternalIPIsNotAllocated(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, _ *lan) {
		w.Create(&corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "older"},
			Spec:       corev1.ServiceSpec{ExternalIPs: []string{"10.0.0.201"}, Ports: []corev1.ServicePort{{Port: 80}}},
		})
		setPool(w, "leader", "10.0.0.200-10.0.0.202")
		exposeOnAddress(w, "any", "")
		exposeOnAddress(w, "specific", "10.0.0.201")
		w.Advance(5 * time.Second)
		wantFloatingAddresses(w, "any", "10.0.0.202")
		wantAddressProblem(w, "specific", catalog.AddressTaken, "externalIPs")
		w.Delete(serviceKey("older"))
		w.Advance(2 * time.Minute)
		wantFloatingAddresses(w, "specific", "10.0.0.201")
	})
}

func TestTheIngressGetsNoAddressForAGatewaysPorts(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, _ *lan) {
		allocated := func() bool {
			w.Advance(5 * time.Second)
			table, _ := floating.Decode(w.Get(floating.Key))
			return table.AddressOf(floating.Ingress).IsValid()
		}
		setPool(w, "leader", "10.0.0.200-10.0.0.202")
		controltest.Update(w, nodeKey("n2"), func(n *corev1.Node) { n.Annotations[ingressapi.NodeAnnotation] = `{"ports":[80,443]}` })
		if allocated() {
			t.Error("the ingress has an address without an Ingress")
		}
		if w.Put(&networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "shop"}}); !allocated() {
			t.Error("the first Ingress got no address")
		}
	})
}
