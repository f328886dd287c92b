package pathset_test

import (
	"net/netip"
	"testing"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// For(own, others, links) computes a node's routes to the other nodes' pods, and the pods' MTU. The helpers are
// node(name, IP, podCIDR) and link(name, MTU, addresses) from pathset_test.go. A Tunnelled node's network drops pod
// addresses, and a Meshed node uses WireGuard instead of these routes. Hop is a node's own address in its pod CIDR.

var mapping = clusternet.Mapping{Pods4: netip.MustParsePrefix("10.64.0.0/16"), Pods6: netip.MustParsePrefix("fd77:1::/56")}

// dualStack returns m with an IPv6 pod CIDR, and with an IPv6 address unless addr is empty.
func dualStack(m pathset.Machine, addr string) pathset.Machine {
	m.Pods6, m.Addr6 = mapping.Prefix(m.Pods), clusternet.IPv6.First(addr)
	return m
}

// IPv6 is routed directly only if IPv4 is, and both nodes have distinct addresses in one IPv6 subnet. Otherwise it
// uses the IPv4 VXLAN tunnel, which costs 50 bytes of MTU. An empty link means no route.
func TestBothEndsSelectTheSameIPv6Path(t *testing.T) {
	a, b := node("a", "192.0.2.1", "10.64.0.0/24"), node("b", "192.0.2.2", "10.64.1.0/24")
	far, labelled, meshed := node("b", "198.51.100.2", "10.64.1.0/24"), b, b
	labelled.Tunnelled, meshed.Meshed = true, true
	for name, c := range map[string]struct {
		a, b pathset.Machine
		link string
		mtu  int
	}{
		"one subnet":                    {dualStack(a, "2001:db8::1"), dualStack(b, "2001:db8::2"), "eth0", 1500},
		"two subnets on one link":       {dualStack(a, "2001:db8::1"), dualStack(b, "2001:db8:1::2"), pathset.TunnelName, 1450},
		"one node without an address":   {dualStack(a, "2001:db8::1"), dualStack(b, ""), pathset.TunnelName, 1450},
		"an IPv4 network":               {dualStack(a, ""), dualStack(b, ""), pathset.TunnelName, 1450},
		"a duplicate address":           {dualStack(a, "2001:db8::1"), dualStack(b, "2001:db8::1"), pathset.TunnelName, 1450},
		"two sites with one prefix":     {dualStack(a, "fd00::1"), dualStack(far, "fd00::2"), pathset.TunnelName, 1450},
		"a network that drops pods":     {dualStack(a, "2001:db8::1"), dualStack(labelled, "2001:db8::2"), pathset.TunnelName, 1450},
		"one node without the pod CIDR": {dualStack(a, "2001:db8::1"), b, "", 1500},
		"the mesh":                      {dualStack(a, "2001:db8::1"), dualStack(meshed, "2001:db8::2"), "", 0},
	} {
		for i, ends := range [][2]pathset.Machine{{c.a, c.b}, {c.b, c.a}} {
			own, other := ends[0], ends[1]
			eth0 := link("eth0", 1500, own.Addr.String()+"/24")
			if own.Addr6.IsValid() { // one end has its address from DHCPv6
				eth0.Prefixes = append(eth0.Prefixes, netip.PrefixFrom(own.Addr6, 64+64*i))
			}
			w := pathset.For(own, []pathset.Machine{other}, []pathset.Link{eth0})
			r := w.Paths.Routes[mapping.Prefix(other.Pods)]
			if r.Link != c.link || w.MTU != c.mtu || c.link != "" && r.Src != mapping.Addr(pathset.Hop(own.Pods)) {
				t.Errorf("%s, from %s: want link %q and MTU %d, got MTU %d and:\n%s", name, own.Name, c.link, c.mtu, w.MTU, w.Paths)
			}
			// In the tunnel, Neighbours maps the next hop to a MAC address, and Ends maps that to the node's IP.
			if c.link == pathset.TunnelName && w.Paths.Ends[w.Paths.Neighbours[r.Via]] != other.Addr || c.link == "eth0" && r.Via != other.Addr6 {
				t.Errorf("%s, from %s: the next hop is not %s:\n%s", name, own.Name, other.Name, w.Paths)
			}
		}
	}
}

func TestIPv6OnlyAddsToTheIPv4Paths(t *testing.T) {
	a, b, c := node("a", "192.0.2.1", "10.64.0.0/24"), node("b", "192.0.2.2", "10.64.1.0/24"), node("c", "198.51.100.3", "10.64.2.0/24")
	links := []pathset.Link{link("eth0", 1500, "192.0.2.1/24")}
	before := pathset.For(a, []pathset.Machine{b, c}, links).Paths
	change := pathset.Diff(before, pathset.For(dualStack(a, ""), []pathset.Machine{dualStack(b, ""), dualStack(c, "")}, links).Paths)
	if change.Remade() || len(change.Routes) != 2 {
		t.Errorf("change %+v; want two new routes and the same tunnel", change)
	}
	for pods := range change.Routes {
		if pods.Addr().Is4() {
			t.Errorf("the route to %v changes", pods)
		}
	}
}

// Linux turns IPv6 off on a link whose MTU is below 1280. The tunnel leaves 1300 - 50 bytes, which only an IPv4 node
// can use.
func TestTheMTUOfADualStackNodeIsEnoughForIPv6(t *testing.T) {
	a, far := node("a", "192.0.2.1", "10.64.0.0/24"), node("b", "198.51.100.2", "10.64.1.0/24")
	links := []pathset.Link{withDefaultRoute(link("eth0", 1300, "192.0.2.1/24"))}
	if w := pathset.For(a, []pathset.Machine{far}, links); w.MTU != 1250 {
		t.Errorf("IPv4: MTU %d; want 1250", w.MTU)
	}
	if w := pathset.For(dualStack(a, ""), []pathset.Machine{far}, links); w.MTU != 1280 || w.Paths.Tunnel.MTU != 1280 {
		t.Errorf("dual-stack: MTU %d, tunnel %+v; want 1280 for both", w.MTU, w.Paths.Tunnel)
	}
	far.Meshed, far.MeshMTU = true, 1200
	if w := pathset.For(dualStack(a, ""), []pathset.Machine{far}, links); w.MTU != 1280 {
		t.Errorf("mesh: MTU %d; want 1280", w.MTU)
	}
}
