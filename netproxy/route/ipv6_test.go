//go:build integration

package route_test

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/netproxy/route"
	"github.com/troupe-sh/troupe/runtime/container"
)

// A host (hosts_test.go) is a node with one pod, in network namespaces. Routes with "proto 117" lead to other nodes
// and belong to this package. Those with "proto 116" belong to package sandbox. newHost(t, router, NETWORK, N) has the
// address NETWORK.N, and hosts on different networks need the VXLAN tunnel. syncRoutes writes the routes between hosts.
// expectSource takes the client, the target and the source address that the target must see. Hop is a node's own
// address in its pod CIDR.

var mapping = clusternet.Mapping{Pods4: ranges.ClusterCIDR, Pods6: netip.MustParsePrefix("fd77:1::/48")}

// restartDualStack gives h the adapter and the pod CIDR of a dual-stack node.
func (h *host) restartDualStack(t *testing.T) {
	t.Helper()
	r, err := route.OpenFor(int(h.ns), clusternet.Options{Pods6: mapping.Pods6})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	h.routes, h.Pods6 = r, mapping.Prefix(h.Pods)
}

// enableIPv6 makes h and its pod dual-stack.
func (h *host) enableIPv6(t *testing.T) {
	t.Helper()
	h.restartDualStack(t)
	sh(t, h.ns, `echo 1 > /proc/sys/net/ipv6/conf/all/forwarding
		ip addr add %v/128 dev lo nodad
		ip addr add fe80::1/64 dev trp0 nodad
		ip route add unreachable %v proto 116 metric 65536
		ip route add %v dev trp0 proto 116`, pathset.Hop(h.Pods6), mapping.Pods6, mapping.Addr(h.podAddr))
	sh(t, h.pod, `ip addr add %v/128 dev eth0 nodad
		ip route add default via fe80::1 dev eth0`, mapping.Addr(h.podAddr))
}

func (h *host) addIPv6Address(t *testing.T, prefix string) {
	t.Helper()
	h.Addr6 = netip.MustParsePrefix(prefix).Addr()
	sh(t, h.ns, "ip addr add %s dev eth0 nodad", prefix)
}

// change returns what h's kernel lacks of its paths to others.
func (h *host) change(t *testing.T, others ...pathset.Machine) pathset.Change {
	t.Helper()
	links, linksErr := h.routes.Links(t.Context())
	is, err := h.routes.Read(t.Context())
	if err := errors.Join(linksErr, err); err != nil {
		t.Fatal(err)
	}
	return pathset.Diff(is, pathset.For(h.Machine, others, links).Paths)
}

// checkIPv6 checks that a and its pod reach b's pod over a link, and that a's paths need no further change.
func checkIPv6(t *testing.T, a, b *host, link string) {
	t.Helper()
	to := mapping.Addr(b.podAddr)
	expectSource(t, "pod to pod", a.pod, to, mapping.Addr(a.podAddr))
	expectSource(t, "host to pod", a.ns, to, pathset.Hop(a.Pods6))
	expectSource(t, "pod to pod by IPv4", a.pod, b.podAddr, a.podAddr)
	if p, err := a.routes.Probe(t.Context(), pathset.Hop(b.Pods6)); err != nil || p != (route.Probe{Link: link, Reached: true}) {
		t.Errorf("probe %+v, %v; want a reply over %s", p, err, link)
	}
	if c := a.change(t, b.Machine); !c.Empty() {
		t.Errorf("the kernel does not return what was written: %+v", c)
	}
}

func serveBothFamilies(t *testing.T, ns netns.NsHandle) {
	t.Helper()
	listen(t, ns, netip.MustParseAddrPort("0.0.0.0:80"))
	listen(t, ns, netip.MustParseAddrPort("[::]:80"))
}

// IPv6 uses the VXLAN tunnel unless both hosts have addresses in one IPv6 subnet and their network carries pod
// addresses.
func TestIPv6FollowsTheAddressesOfTheHosts(t *testing.T) {
	router := newRouter(t)
	a, b := newHost(t, router, "192.0.2", 1), newHost(t, router, "192.0.2", 2)
	serveBothFamilies(t, b.pod)
	a.enableIPv6(t)
	b.enableIPv6(t)
	syncRoutes(t, a, b)
	checkIPv6(t, a, b, pathset.TunnelName)

	a.addIPv6Address(t, "2001:db8::1/64")
	b.addIPv6Address(t, "2001:db8::2/128") // as from DHCPv6
	syncRoutes(t, a, b)
	checkIPv6(t, a, b, "eth0")

	b.Tunnelled = true
	syncRoutes(t, a, b)
	checkIPv6(t, a, b, pathset.TunnelName)

	b.Tunnelled = false
	syncRoutes(t, a, b)
	inNamespace(t, a.ns, func() {
		if err := route.Remove(); err != nil {
			t.Error(err)
		}
	})
	if left := sh(t, a.ns, "ip -6 route"); strings.Contains(left, "proto 117") || !strings.Contains(left, "proto 116") {
		t.Errorf("after Remove, want routes of proto 116 and none of 117, got:\n%s", left)
	}
}

func TestAddingIPv6KeepsTheTunnelsIPv4State(t *testing.T) {
	router := newRouter(t)
	a, b := newHost(t, router, "192.0.2", 1), newHost(t, router, "198.51.100", 2)
	serveBothFamilies(t, b.pod)
	syncRoutes(t, a, b)
	state := func() string {
		return sh(t, a.ns, "ip -4 route; ip -4 neigh show dev %s; bridge fdb show dev %[1]s; ip -o link show %[1]s", pathset.TunnelName)
	}
	before := state()
	a.enableIPv6(t)
	b.enableIPv6(t)
	syncRoutes(t, a, b)
	if after := state(); after != before {
		t.Errorf("IPv4 state:\n%s\nwas:\n%s", after, before)
	}
	checkIPv6(t, a, b, pathset.TunnelName)

	for _, damage := range []string{"ip -6 route flush proto 117", "ip -6 address flush dev " + pathset.TunnelName} {
		notified := make(chan struct{}, 100)
		stop, err := a.routes.Watch(func() { notified <- struct{}{} })
		if err != nil {
			t.Fatal(err)
		}
		sh(t, a.ns, "%s", damage)
		select {
		case <-notified:
		case <-time.After(testTimeout):
			t.Errorf("no notification of %q", damage)
		}
		stop()
		syncRoutes(t, a, b)
		checkIPv6(t, a, b, pathset.TunnelName)
	}
}

// 1280 is the minimum MTU of IPv6, and leaves no space for the VXLAN headers. IPv6 must work anyway.
func TestIPv6InATunnelOverASmallMTU(t *testing.T) {
	router := newRouter(t)
	a, b := newHost(t, router, "192.0.2", 1), newHost(t, router, "198.51.100", 2)
	serveBothFamilies(t, b.pod)
	for _, h := range []*host{a, b} {
		sh(t, h.ns, "ip link set eth0 mtu 1280")
		sh(t, router, "ip link set %s mtu 1280", h.Name)
		h.enableIPv6(t)
	}
	syncRoutes(t, a, b)
	checkIPv6(t, a, b, pathset.TunnelName)
}

// The node lacks its address in the IPv6 pod CIDR, which its IPv6 routes need as their source.
func TestAMissingIPv6AddressHoldsBackNoIPv4Route(t *testing.T) {
	a := newHost(t, newRouter(t), "192.0.2", 1)
	a.restartDualStack(t)
	a.addIPv6Address(t, "2001:db8::1/64")
	var others []pathset.Machine
	for n := byte(2); n < 20; n++ {
		pods := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 64, n, 0}), 24)
		others = append(others, pathset.Machine{
			Name: fmt.Sprint(n), Addr: netip.AddrFrom4([4]byte{192, 0, 2, n}), Addr6: netip.MustParseAddr(fmt.Sprint("2001:db8::", n)), Pods: pods, Pods6: mapping.Prefix(pods),
		})
	}
	if err := a.routes.Change(t.Context(), a.change(t, others...)); !errors.Is(err, container.ErrNotReady) {
		t.Errorf("error %v; want ErrNotReady", err)
	}
	if got := strings.Count(sh(t, a.ns, "ip -4 route"), "proto 117"); got != len(others) {
		t.Errorf("%d IPv4 routes to %d nodes", got, len(others))
	}
}

func TestHasIPv6(t *testing.T) {
	a := newHost(t, newRouter(t), "192.0.2", 1)
	if a.routes.HasIPv6() {
		t.Error("HasIPv6 is true in an IPv4 cluster")
	}
	if a.restartDualStack(t); !a.routes.HasIPv6() {
		t.Error("HasIPv6 is false in a dual-stack cluster")
	}
	if sh(t, a.ns, "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6"); a.routes.HasIPv6() {
		t.Error("HasIPv6 is true while IPv6 is disabled")
	}
}
