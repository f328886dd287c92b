//go:build integration

package route_test

import (
	"net/netip"
	"testing"

	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// Cloud networks often let a node send only from its own address.
// Routes.Ask probes for that, so that the nodes can switch to the VXLAN tunnel (Tunnelled). It must distinguish such a
// network from a node that is down (Silent), and leave the routes unchanged. newHost (hosts_test.go) creates node N at
// 192.0.2.N, with one pod in 10.64.N.0/24. expectSource takes the client, the target and the source address that the
// target must see. VXLAN takes 50 of the link's 1,500 bytes.
func TestProbeDetectsDroppedPodAddresses(t *testing.T) {
	router := newRouter(t)
	a, b := newHost(t, router, "192.0.2", 1), newHost(t, router, "192.0.2", 2)
	for _, h := range []*host{a, b} {
		h.Agent = netip.AddrPortFrom(h.Addr, 7420)
		listen(t, h.pod, netip.MustParseAddrPort("0.0.0.0:80"))
	}
	expectProbe := func(when string, want pathset.Answer) {
		t.Helper()
		links, err := a.routes.Links(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		before := sh(t, a.ns, "ip -4 route show table all")
		for _, q := range pathset.Questions(a.Machine, []pathset.Machine{b.Machine}, links) {
			if got, err := a.routes.Ask(t.Context(), q); got != want || err != nil {
				t.Errorf("%s: probe result %d, error %v; want %d", when, got, err, want)
			}
		}
		if after := sh(t, a.ns, "ip -4 route show table all"); after != before {
			t.Errorf("%s: routes were\n%sand are\n%s", when, before, after)
		}
	}
	syncRoutes(t, a, b)
	expectProbe("a plain network", pathset.Passed)
	sh(t, router, `nft 'add table bridge cloud; add chain bridge cloud forward { type filter hook forward priority 0; }; add rule bridge cloud forward ip saddr 10.64.0.0/10 drop'`)
	expectProbe("a cloud", pathset.Dropped)

	a.Tunnelled = true
	syncRoutes(t, a, b)
	expectSource(t, "pod to pod by the tunnel", a.pod, b.podAddr, a.podAddr)
	expectSource(t, "the reverse direction", b.pod, a.podAddr, b.podAddr)
	if p := largestPacket(t, a, b); p != 1450 {
		t.Errorf("the largest packet has %d bytes, want 1450", p)
	}
	expectProbe("a cloud, with a tunnel", pathset.Dropped)

	sh(t, router, "nft delete table bridge cloud")
	for _, h := range []*host{a, b} { // strict rp_filter would drop probes that bypass the tunnel
		sh(t, h.ns, "echo 2 >/proc/sys/net/ipv4/conf/eth0/rp_filter")
	}
	expectProbe("a cloud that lets pods through now", pathset.Passed)
	a.Tunnelled = false
	syncRoutes(t, a, b)
	expectSource(t, "pod to pod without the tunnel", a.pod, b.podAddr, a.podAddr)

	sh(t, b.ns, "ip link set eth0 down")
	expectProbe("a node that is down", pathset.Silent)
}
