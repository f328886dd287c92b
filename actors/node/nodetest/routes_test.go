package nodetest_test

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// The node under test is 192.0.2.1. It routes directly to the pods of "near", which is in its subnet, and through VXLAN
// to those of "far". The tunnel takes 50 bytes of the pods' MTU. w.Routes is the fake kernel. The node's eth0 has an
// MTU of 1500, and 10.244.0.1 is the first address of its pod CIDR. A pod MTU of 0 means that none was set.

// addNode registers another node.
func addNode(w *nodetest.World, name, addr, pods string) {
	w.T.Helper()
	w.Create(&corev1.Node{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}, ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:   corev1.NodeSpec{PodCIDR: pods, PodCIDRs: []string{pods}},
		Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: addr}, {Type: corev1.NodeHostName, Address: name}}},
	})
	w.Advance(0)
}

func node(name string) api.Key { return api.Key{Resource: "nodes", Name: name} }

// The expected kernel state. Troupe's VXLAN has the ID 116 and the port 8472. A tunnel endpoint's MAC address is 0a:59
// followed by its node's IPv4 address.
const (
	tunnel = `link troupe.116 vxlan id 116 local 192.0.2.1 dstport 8472 lladdr 0a:59:c0:00:02:01 mtu 1450 up true
addr 10.244.0.1/32 dev troupe.116
`
	toNear = "route 10.244.7.0/24 via 192.0.2.2 dev eth0 src 10.244.0.1\n"
	toFar  = `route 10.244.8.0/24 via 10.244.8.1 dev troupe.116 src 10.244.0.1
neigh 10.244.8.1 lladdr 0a:59:c6:33:64:03 dev troupe.116
fdb 0a:59:c6:33:64:03 dst 198.51.100.3 dev troupe.116
`
)

func wantRoutes(w *nodetest.World, when, want string) {
	w.T.Helper()
	w.Advance(time.Second)
	if d := cmp.Diff(want, w.Routes.Paths().String()); d != "" {
		w.T.Errorf("%s: routes (-want +got):\n%s", when, d)
	}
}

func TestRoutesFollowTheNodes(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		wantRoutes(w, "alone", "")
		if got := w.Runtime.Network().MTU; got != 0 {
			t.Errorf("alone: MTU %d, want 0", got)
		}
		addNode(w, "near", "192.0.2.2", "10.244.7.0/24")
		wantRoutes(w, "one on the link", toNear)
		addNode(w, "far", "198.51.100.3", "10.244.8.0/24")
		wantRoutes(w, "one elsewhere", tunnel+toNear+toFar)
		if got := w.Runtime.Network().MTU; got != 1450 {
			t.Errorf("with a tunnel: MTU %d, want 1450", got)
		}

		w.StopAgent()
		wantRoutes(w, "without an agent", tunnel+toNear+toFar)
		changes := w.Routes.Changes()
		w.StartAgent()
		wantRoutes(w, "with the next agent", tunnel+toNear+toFar)
		if got := w.Routes.Changes(); got != changes {
			t.Errorf("the next agent made %d changes", got-changes)
		}
		if got := w.Runtime.Network().MTU; got != 1450 {
			t.Errorf("with the next agent: MTU %d, want 1450", got)
		}

		moved := w.Get(node("near")).DeepCopyObject().(*corev1.Node)
		moved.Status.Addresses[0].Address = "192.0.2.9"
		w.Must(command.Change{Op: command.Status, Key: node("near"), Object: moved})
		wantRoutes(w, "one moved", tunnel+"route 10.244.7.0/24 via 192.0.2.9 dev eth0 src 10.244.0.1\n"+toFar)

		w.Must(command.Change{Op: command.Delete, Key: node("far")})
		wantRoutes(w, "one gone", "route 10.244.7.0/24 via 192.0.2.9 dev eth0 src 10.244.0.1\n")
		if got := w.Runtime.Network().MTU; got != 1500 {
			t.Errorf("without a tunnel again: MTU %d, want 1500", got)
		}
	})
}

func TestRoutesAreRepaired(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		addNode(w, "near", "192.0.2.2", "10.244.7.0/24")
		addNode(w, "far", "198.51.100.3", "10.244.8.0/24")
		want := tunnel + toNear + toFar
		wantRoutes(w, "at first", want)
		for when, edit := range map[string]func(*pathset.Paths){
			"a route removed":         func(p *pathset.Paths) { clear(p.Routes) },
			"a neighbour removed":     func(p *pathset.Paths) { clear(p.Neighbours) },
			"a wrong tunnel endpoint": func(p *pathset.Paths) { p.Ends[pathset.EndOf(netip.MustParseAddr("198.51.100.3"))] = netip.Addr{} },
			"everything removed":      func(p *pathset.Paths) { *p = pathset.None() },
		} {
			w.Routes.Edit(edit)
			wantRoutes(w, when, want)
		}
		// Changes while the agent is down cause no notification.
		w.StopAgent()
		w.Routes.Edit(func(p *pathset.Paths) { *p = pathset.None() })
		w.StartAgent()
		wantRoutes(w, "with the next agent", want)

		w.Routes.Fail(errors.New("no buffer space"))
		w.Routes.Edit(func(p *pathset.Paths) { clear(p.Routes) })
		w.Advance(time.Minute)
		w.Routes.Fail(nil)
		w.Advance(30 * time.Second)
		wantRoutes(w, "after the kernel rejected changes for a minute", want)

		w.Routes.Edit(func(p *pathset.Paths) { clear(p.Routes) })
		w.Crash("node/routes")
		wantRoutes(w, "after a crash", want)
	})
}

func TestALinkThatChangesChangesTheRoutes(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		addNode(w, "near", "192.0.2.2", "10.244.7.0/24")
		wantRoutes(w, "at first", toNear)
		w.Routes.SetLinks(pathset.Link{Name: "eth1", MTU: 9000, Prefixes: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/24")}})
		wantRoutes(w, "the address on another link", "route 10.244.7.0/24 via 192.0.2.2 dev eth1 src 10.244.0.1\n")
		if got := w.Runtime.Network().MTU; got != 9000 {
			t.Errorf("MTU %d, want 9000", got)
		}
	})
}

func TestANodeWithoutAnAddressGetsNoRoute(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		addNode(w, "near", "192.0.2.2", "10.244.7.0/24")
		w.Create(&corev1.Node{
			TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}, ObjectMeta: metav1.ObjectMeta{Name: "new"},
			Spec: corev1.NodeSpec{PodCIDR: "10.244.9.0/24", PodCIDRs: []string{"10.244.9.0/24"}},
		})
		wantRoutes(w, "one that has not reported yet", toNear)
		reported := w.Get(node("new")).DeepCopyObject().(*corev1.Node)
		reported.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.3"}}
		w.Must(command.Change{Op: command.Status, Key: node("new"), Object: reported})
		wantRoutes(w, "after it reported its address", toNear+"route 10.244.9.0/24 via 192.0.2.3 dev eth0 src 10.244.0.1\n")
	})
}
