package pathset_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/netproxy/pathset"
)

func node(name, addr, pods string) pathset.Machine {
	return pathset.Machine{Name: name, Addr: netip.MustParseAddr(addr), Pods: netip.MustParsePrefix(pods)}
}

func link(name string, mtu int, addrs ...string) pathset.Link {
	l := pathset.Link{Name: name, MTU: mtu}
	for _, a := range addrs {
		l.Prefixes = append(l.Prefixes, netip.MustParsePrefix(a))
	}
	return l
}

func withDefaultRoute(l pathset.Link) pathset.Link {
	l.Default = true
	return l
}

// Node a routes directly to the pods of b, which is on its link, and through a VXLAN tunnel to those of c. The tunnel
// costs 50 bytes of the pods' MTU. A node's tunnel MAC address is 0a:59 followed by its IP. The tunnel has the fixed
// VXLAN ID 116, and a node has the address .1 of its pod CIDR. unreached gives the reason for each node without a
// route. Without any route, the MTU is 0. Nodes are taken in the order of their names. Behind NAT, no link has the
// address of a, so the tunnel has no local address ("invalid IP").
func TestPaths(t *testing.T) {
	a := node("a", "192.0.2.1", "10.64.0.0/24")
	b := node("b", "192.0.2.2", "10.64.1.0/24")
	c := node("c", "198.51.100.3", "10.64.2.0/24")
	eth0 := withDefaultRoute(link("eth0", 1500, "192.0.2.1/24"))
	const tunnel = `link troupe.116 vxlan id 116 local 192.0.2.1 dstport 8472 lladdr 0a:59:c0:00:02:01 mtu 1450 up true
addr 10.64.0.1/32 dev troupe.116
`
	const toB = "route 10.64.1.0/24 via 192.0.2.2 dev eth0 src 10.64.0.1\n"
	const toC = `route 10.64.2.0/24 via 10.64.2.1 dev troupe.116 src 10.64.0.1
neigh 10.64.2.1 lladdr 0a:59:c6:33:64:03 dev troupe.116
fdb 0a:59:c6:33:64:03 dst 198.51.100.3 dev troupe.116
`
	for name, test := range map[string]struct {
		others    []pathset.Machine
		links     []pathset.Link
		want      string
		mtu       int
		unreached map[string]string
	}{
		"no other node":                         {links: []pathset.Link{eth0}},
		"one on the link":                       {others: []pathset.Machine{b}, links: []pathset.Link{eth0}, want: toB, mtu: 1500},
		"one elsewhere":                         {others: []pathset.Machine{c}, links: []pathset.Link{eth0}, want: tunnel + toC, mtu: 1450},
		"both":                                  {others: []pathset.Machine{c, b}, links: []pathset.Link{eth0}, want: tunnel + toB + toC, mtu: 1450},
		"the default route has the smaller MTU": {others: []pathset.Machine{b}, links: []pathset.Link{withDefaultRoute(link("wan", 1400, "203.0.113.9/24")), link("eth0", 9000, "192.0.2.1/24")}, want: toB, mtu: 1400},
		"a pod CIDR on this node's LAN": {
			others: []pathset.Machine{node("d", "198.51.100.4", "192.0.2.0/24")}, links: []pathset.Link{eth0},
			unreached: map[string]string{"d": "its pod CIDR 192.0.2.0/24 includes this node's address 192.0.2.1"},
		},
		"a link without the node's address": {
			// The other node does not know of eth1, so a direct route would be asymmetric.
			others: []pathset.Machine{c}, links: []pathset.Link{eth0, link("eth1", 1500, "198.51.100.9/24")}, want: tunnel + toC, mtu: 1450,
		},
		"two addresses of one link": {others: []pathset.Machine{b}, links: []pathset.Link{withDefaultRoute(link("eth0", 1500, "203.0.113.9/24", "192.0.2.1/24"))}, want: toB, mtu: 1500},
		"behind NAT": {
			others: []pathset.Machine{b}, links: []pathset.Link{withDefaultRoute(link("eth0", 1400, "172.16.0.2/24"))}, mtu: 1350,
			want: `link troupe.116 vxlan id 116 local invalid IP dstport 8472 lladdr 0a:59:c0:00:02:01 mtu 1350 up true
addr 10.64.0.1/32 dev troupe.116
route 10.64.1.0/24 via 10.64.1.1 dev troupe.116 src 10.64.0.1
neigh 10.64.1.1 lladdr 0a:59:c0:00:02:02 dev troupe.116
fdb 0a:59:c0:00:02:02 dst 192.0.2.2 dev troupe.116
`,
		},
		"a duplicate address displaces no route": {
			others: []pathset.Machine{node("aa", "192.0.2.2", "10.64.9.0/24"), node("bb", "198.51.100.3", "10.64.8.0/24"), b, c},
			links:  []pathset.Link{eth0}, mtu: 1450,
			want: tunnel + toB + toC[:strings.Index(toC, "neigh")] + `route 10.64.8.0/24 via 10.64.8.1 dev troupe.116 src 10.64.0.1
route 10.64.9.0/24 via 192.0.2.2 dev eth0 src 10.64.0.1
neigh 10.64.2.1 lladdr 0a:59:c6:33:64:03 dev troupe.116
neigh 10.64.8.1 lladdr 0a:59:c6:33:64:03 dev troupe.116
fdb 0a:59:c6:33:64:03 dst 198.51.100.3 dev troupe.116
`,
		},
		"the first node wins a conflict": {
			others: []pathset.Machine{
				node("z", "192.0.2.4", "10.64.1.128/25"),
				node("x", "192.0.2.1", "10.64.8.0/24"), node("w", "192.0.2.5", "10.64.0.0/16"), b,
			},
			links: []pathset.Link{eth0}, want: toB, mtu: 1500,
			unreached: map[string]string{
				"w": "its pod CIDR 10.64.0.0/16 overlaps that of node a, 10.64.0.0/24",
				"x": "its address 192.0.2.1 is also the address of node a",
				"z": "its pod CIDR 10.64.1.128/25 overlaps that of node b, 10.64.1.0/24",
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := pathset.For(a, test.others, test.links)
			if d := cmp.Diff(test.want, w.Paths.String()); d != "" {
				t.Errorf("paths (-want +got):\n%s", d)
			}
			if w.MTU != test.mtu {
				t.Errorf("MTU %d, want %d", w.MTU, test.mtu)
			}
			if test.unreached == nil {
				test.unreached = map[string]string{}
			}
			if d := cmp.Diff(test.unreached, w.Unreached); d != "" {
				t.Errorf("unreached (-want +got):\n%s", d)
			}
		})
	}
}

// Remade means that the VXLAN link is deleted, and with it the route, the neighbour entry and the FDB entry (Ends) of
// c, the only node behind the tunnel.
func TestRecreatingATunnelRewritesItsEntries(t *testing.T) {
	a := node("a", "192.0.2.1", "10.64.0.0/24")
	others := []pathset.Machine{node("b", "192.0.2.2", "10.64.1.0/24"), node("c", "198.51.100.3", "10.64.2.0/24")}
	before := pathset.For(a, others, []pathset.Link{withDefaultRoute(link("eth0", 1500, "192.0.2.1/24"))}).Paths
	moved := before
	elsewhere := *before.Tunnel
	elsewhere.Local = netip.Addr{}
	moved.Tunnel = &elsewhere
	c := pathset.Diff(before, moved)
	if !c.Remade() || len(c.Routes) != 1 || len(c.Neighbours) != 1 || len(c.Ends) != 1 {
		t.Errorf("a new source address must re-create the tunnel and its entries, got %+v", c)
	}
	if got := before.Apply(c).String(); got != moved.String() {
		t.Errorf("the applied change yields unexpected paths:\n%s", got)
	}
	larger := *before.Tunnel
	larger.MTU = 8950
	moved.Tunnel = &larger
	if c := pathset.Diff(before, moved); c.Remade() || len(c.Routes)+len(c.Neighbours)+len(c.Ends) != 0 {
		t.Errorf("a new MTU must only update the tunnel, got %+v", c)
	}
}

// All three nodes share a link, but Tunnelled marks the network of b as one that drops pod addresses.
func TestATunnelWhereTheNetworkDropsAddressesOfPods(t *testing.T) {
	a, b, c := node("a", "192.0.2.1", "10.64.0.0/24"), node("b", "192.0.2.2", "10.64.1.0/24"), node("c", "192.0.2.3", "10.64.2.0/24")
	b.Tunnelled = true
	linksTo := func(own pathset.Machine, others ...pathset.Machine) string {
		w := pathset.For(own, others, []pathset.Link{withDefaultRoute(link("eth0", 1500, own.Addr.String()+"/24"))})
		var out []string
		for _, o := range others {
			out = append(out, o.Name+" by "+w.Paths.Routes[o.Pods].Link)
		}
		return strings.Join(out, ", ")
	}
	// Both nodes of a pair select the tunnel if either needs it.
	for got, want := range map[string]string{
		linksTo(a, b, c): "b by troupe.116, c by eth0",
		linksTo(b, a, c): "a by troupe.116, c by troupe.116",
		linksTo(c, a, b): "a by eth0, b by troupe.116",
	} {
		if got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
	a.Joining, a.Agent = true, netip.AddrPortFrom(a.Addr, 7420)
	if q := pathset.Questions(b, []pathset.Machine{a}, []pathset.Link{link("eth0", 1500, "192.0.2.2/24")}); len(q) != 0 {
		t.Errorf("a joining node is probed: %+v", q)
	}
}

// Questions lists the probes with which a node tests whether its link carries pod addresses. Each node must start with
// a different neighbour, and none probes the node on another network.
func TestProbesAreSpreadOverNodes(t *testing.T) {
	var all []pathset.Machine
	for i := range 200 {
		m := node(fmt.Sprintf("m%03d", i), fmt.Sprintf("192.0.2.%d", i+1), fmt.Sprintf("10.64.%d.0/24", i))
		m.Agent = netip.AddrPortFrom(m.Addr, 7420)
		all = append(all, m)
	}
	all = append(all, node("far", "198.51.100.1", "10.64.250.0/24"))
	probedFirst := map[string]int{}
	for i, m := range all[:200] {
		others := slices.Delete(slices.Clone(all), i, i+1)
		q := pathset.Questions(m, others, []pathset.Link{link("eth0", 1500, m.Addr.String()+"/24")})
		if len(q) != 199 {
			t.Fatalf("%s has %d probes, want 199", m.Name, len(q))
		}
		probedFirst[q[0].To.Name]++
	}
	if len(probedFirst) != 200 {
		t.Errorf("%d distinct nodes are probed first, want 200", len(probedFirst))
	}
}

func TestTheFirstOfOverlappingPodCIDRsGetsTheRoute(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		var nodes []pathset.Machine
		for i := range 30 {
			pods := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 64, byte(r.IntN(64)), byte(r.IntN(256))}), 21+r.IntN(6)).Masked()
			nodes = append(nodes, node(fmt.Sprintf("n%02d", i), fmt.Sprint("192.0.2.", i+1), pods.String()))
		}
		got := pathset.For(nodes[0], nodes[1:], []pathset.Link{link("eth0", 1500, "192.0.2.1/24")})
		taken := []netip.Prefix{nodes[0].Pods}
		for _, n := range nodes[1:] {
			overlaps := slices.ContainsFunc(taken, n.Pods.Overlaps)
			if routed := got.Paths.Routes[n.Pods].Via == n.Addr; routed == overlaps || (got.Unreached[n.Name] != "") != overlaps {
				t.Fatalf("seed %d: node %s with %v beside %v: routed %t, reason %q", seed, n.Name, n.Pods, taken, routed, got.Unreached[n.Name])
			}
			if !overlaps {
				taken = append(taken, n.Pods)
			}
		}
	}
}

// WireGuard carries all traffic of a Meshed node. Pods get the lowest MTU that any node has announced for the mesh.
func TestNodesInTheMeshGetNoOtherPath(t *testing.T) {
	a, neighbour, far := node("a", "192.0.2.1", "10.64.0.0/24"), node("b", "192.0.2.2", "10.64.1.0/24"), node("c", "10.64.2.1", "10.64.2.0/24")
	a.MeshMTU, neighbour.MeshMTU, far.MeshMTU, far.Meshed = 1420, 1412, 1420, true
	links := []pathset.Link{withDefaultRoute(link("eth0", 1500, "192.0.2.1/24"))}
	if d := pathset.For(a, []pathset.Machine{neighbour, far}, links); d.Paths.String() != "route 10.64.1.0/24 via 192.0.2.2 dev eth0 src 10.64.0.1\n" || d.MTU != 1412 {
		t.Errorf("beside a node in the mesh: MTU %d and\n%v", d.MTU, d.Paths)
	}
	a.Meshed = true
	if d := pathset.For(a, []pathset.Machine{neighbour, far}, links); d.Paths.String() != "" || d.MTU != 1412 {
		t.Errorf("in the mesh: MTU %d and\n%v", d.MTU, d.Paths)
	}
	if d := pathset.For(a, nil, links); d.MTU != 1420 {
		t.Errorf("the only node of a mesh has the MTU %d; want 1420", d.MTU)
	}
}
