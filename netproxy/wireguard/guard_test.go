//go:build integration

package wireguard_test

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// In an Exclusive mesh, traffic for pod and cluster IPs must not arrive or leave unencrypted, except from
// ExternalClients. A node (network_test.go) is a network namespace with a WireGuard interface, and its mesh address is
// its own address in its pod CIDR. Nodes start as Exclusive. dial connects to a closed port, so ECONNREFUSED proves
// that packets pass both ways; wantPath checks that for a peer's mesh address.

var families = []clusternet.Family{clusternet.IPv4, clusternet.IPv6}

func clusterIP(f clusternet.Family) netip.Addr {
	return netip.MustParseAddr(clusternet.Select(f, "10.96.0.10", "fd96::10"))
}

func (n *node) hostAddress(f clusternet.Family) netip.Addr {
	return clusternet.Select(f, n.addr, netip.AddrFrom16([16]byte{0: 0xfd, 15: n.addr.As4()[3]}))
}

// apply writes the routes and firewall rules for n.network, in both families.
func (n *node) apply() {
	n.t.Helper()
	if err := n.enableIPv6(); err != nil {
		n.t.Fatal(err)
	}
}

// addAddress returns when the address receives packets. Even without duplicate address detection, the kernel adds
// the local route of an IPv6 address asynchronously.
func (n *node) addAddress(addr netip.Addr, link string) {
	n.t.Helper()
	n.sh("ip address add %v dev %s nodad", addr, link)
	for deadline := time.Now().Add(timeout); !strings.Contains(n.sh("ip route show table all"), "local "+addr.String()+" "); {
		if time.Now().After(deadline) {
			n.t.Fatalf("%v has no local route", addr)
		}
	}
}

// newLAN returns two dual-stack nodes of a mesh, and another host on their link.
func newLAN(t *testing.T) (a, b, neighbour *node) {
	nodes := newNodes(t, 3)
	for _, n := range nodes {
		n.sh("ip address add %v/64 dev eth0 nodad", n.hostAddress(clusternet.IPv6))
	}
	for i, n := range nodes[:2] {
		n.network.Services, n.network.Services6 = netip.MustParsePrefix("10.96.0.0/16"), netip.MustParsePrefix("fd96::/112")
		n.connect(nodes[1-i])
		n.apply()
	}
	return nodes[0], nodes[1], nodes[2]
}

const datagramPort = 9000

// send sends one datagram.
func (n *node) send(from, to netip.Addr, text string) error {
	return n.inNamespace(func() error {
		c, err := net.DialUDP("udp", &net.UDPAddr{IP: from.AsSlice()}, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, datagramPort)))
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Write([]byte(text))
		return err
	})
}

// listen returns a function that waits for the next datagram.
func (n *node) listen() func() (string, netip.Addr) {
	var c *net.UDPConn
	n.must(func() (err error) { c, err = net.ListenUDP("udp", &net.UDPAddr{Port: datagramPort}); return err })
	n.t.Cleanup(func() { c.Close() })
	return func() (string, netip.Addr) {
		n.t.Helper()
		buffer := make([]byte, 100)
		_ = c.SetReadDeadline(time.Now().Add(timeout))
		size, from, err := c.ReadFromUDPAddrPort(buffer)
		if err != nil {
			n.t.Fatal(err)
		}
		return string(buffer[:size]), from.Addr().Unmap()
	}
}

func TestOnlyListedExternalClientsReachTheCluster(t *testing.T) {
	a, b, neighbour := newLAN(t)
	receive := a.listen()
	for _, f := range families {
		source := neighbour.hostAddress(f)
		a.addAddress(clusterIP(f), "lo")
		neighbour.sh("ip route add default via %v", a.hostAddress(f))
		for _, clients := range []netip.Prefix{{}, netip.PrefixFrom(source, f.Bits()), netip.PrefixFrom(b.hostAddress(f), f.Bits()), netip.PrefixFrom(source, 0)} {
			a.network.ExternalClients = []netip.Prefix{clients}
			a.apply()
			// The host's own address is always open, so its datagram shows that the earlier ones were dropped.
			for _, to := range []netip.Addr{clusterIP(f), a.meshAddress(f), a.hostAddress(f)} {
				if err := neighbour.send(source, to, to.String()); err != nil {
					t.Fatal(err)
				}
				if !clients.Contains(source) && to != a.hostAddress(f) {
					continue
				}
				if got, _ := receive(); got != to.String() {
					t.Fatalf("with the clients %v, the neighbour reaches %s", clients, got)
				}
			}
		}
	}
}

func TestAHostWithAnAddressInTheClustersRangesStaysOnline(t *testing.T) {
	a, _, neighbour := newLAN(t)
	receive := a.listen()
	for _, f := range families {
		for _, own := range []netip.Addr{clusterIP(f), a.meshAddress(f).Next()} {
			a.addAddress(own, "eth0")
			neighbour.sh("ip route add %v via %v", own, a.hostAddress(f))
			if err := neighbour.send(neighbour.hostAddress(f), own, own.String()); err != nil {
				t.Fatal(err)
			}
			if got, _ := receive(); got != own.String() {
				t.Errorf("received %q at %v", got, own)
			}
		}
	}
}

func TestAClientInTheServiceRangeGetsReplies(t *testing.T) {
	a, _, neighbour := newLAN(t)
	for _, f := range families {
		a.sh("ip route add %v via %v", clusterIP(f), neighbour.hostAddress(f))
		neighbour.sh("ip address add %v dev lo nodad; ip route add %v dev eth0 src %[1]v", clusterIP(f), a.hostAddress(f))
		if err := neighbour.dial(a.hostAddress(f), timeout); !errors.Is(err, unix.ECONNREFUSED) {
			t.Errorf("%v: got %v, want the host's refusal", f, err)
		}
	}
}

func TestAnExclusiveMeshWithdrawsUnencryptedRoutes(t *testing.T) {
	a, b, _ := newLAN(t)
	for _, f := range families {
		b.sh("ip route add %v via %v dev eth0 onlink proto %d", a.meshAddress(f), a.hostAddress(f), pathset.RouteProtocol)
	}
	for _, exclusive := range []bool{false, true} {
		b.network.Exclusive = exclusive
		b.apply()
		for _, f := range families {
			if got := b.sh("ip route get %v", a.meshAddress(f)); strings.Contains(got, "eth0") == exclusive {
				t.Fatalf("exclusive %t: the route is %s", exclusive, got)
			}
		}
	}
	b.wantPath(a, families...)
}

// A VPN's routing rule sends everything to the neighbour. An exclusive mesh must drop pod traffic rather than leak it.
func TestARoutingRuleCannotDivertPodTraffic(t *testing.T) {
	a, b, neighbour := newLAN(t)
	for _, f := range families {
		a.sh("ip route add default via %v table 52; ip %s rule add priority 1 table 52", neighbour.hostAddress(f), clusternet.Select(f, "-4", "-6"))
		for _, a.network.Exclusive = range []bool{true, false} {
			a.apply()
			for _, to := range []netip.Addr{b.meshAddress(f).Next(), clusterIP(f)} {
				// The kernel reports a drop by netfilter to the sender.
				if err := a.send(netip.Addr{}, to, "plain text"); errors.Is(err, unix.EPERM) != a.network.Exclusive {
					t.Errorf("to %v, exclusive %t: %v; want EPERM exactly if exclusive", to, a.network.Exclusive, err)
				}
			}
		}
	}
}

func TestAClientThatBindsTheHostsAddressUsesTheMesh(t *testing.T) {
	a, b, _ := newLAN(t)
	b.wantPath(a, families...)
	receive := a.listen()
	for _, f := range families {
		if err := b.send(b.hostAddress(f), a.meshAddress(f), "bound"); err != nil {
			t.Fatal(err)
		}
		if _, from := receive(); from != b.meshAddress(f) {
			t.Errorf("the source is %v, want %v", from, b.meshAddress(f))
		}
	}
}

// A damaged table must be restored, but a reloaded copy kept. A rewrite would change the handles that "nft -a" lists.
func TestTheTableIsWrittenOnlyIfItDiffers(t *testing.T) {
	a, _, _ := newLAN(t)
	a.network.ExternalClients = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}
	for i := range byte(30) {
		a.network.ExternalClients = append(a.network.ExternalClients, netip.PrefixFrom(netip.AddrFrom16([16]byte{0xfd, i}), 64))
	}
	a.apply()
	want := a.sh("nft -s list table ip troupe-mesh")
	for _, damage := range []string{"flush ruleset", "flush chain ip troupe-mesh outbound", "insert rule ip troupe-mesh inbound accept"} {
		a.sh("nft %s", damage)
		a.apply()
		if got := a.sh("nft -s list table ip troupe-mesh"); got != want {
			t.Errorf("after %q, the table is not restored:\n%s", damage, got)
		}
	}
	reloaded := a.sh(`saved=$(nft list ruleset); nft flush ruleset; echo "$saved" | nft -f -; nft -sa list ruleset`)
	a.apply()
	if got := a.sh("nft -sa list ruleset"); got != reloaded || !strings.Contains(got, "handle") {
		t.Errorf("a reloaded copy was replaced:\n%s", got)
	}
}
