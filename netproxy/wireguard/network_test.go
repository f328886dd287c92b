//go:build integration

package wireguard_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/internal/thread"
	"github.com/troupe-sh/troupe/netproxy/meshplan"
	"github.com/troupe-sh/troupe/netproxy/suite"
	"github.com/troupe-sh/troupe/netproxy/wireguard"
)

const (
	port    = 51820
	timeout = time.Minute
)

// The IPv6 range is public, so that its addresses would qualify as endpoints.
var mapping = clusternet.Mapping{Pods4: netip.MustParsePrefix("10.64.0.0/16"), Pods6: netip.MustParsePrefix("2001:db8:1::/56")}

// node is a host with an IPv4 address on a shared link, and with an open WireGuard interface.
type node struct {
	t       *testing.T
	ns      netns.NsHandle
	addr    netip.Addr
	config  wireguard.Config
	device  *wireguard.Device
	network wireguard.Network
}

// newNodes creates node i with the address 192.0.2.i and the pod CIDR 10.64.i.0/24. Exclusive drops pod traffic outside
// WireGuard. "proto 118" marks this package's routes.
func newNodes(t *testing.T, count int) (nodes []*node) {
	link := &node{t: t, ns: suite.NewNS(t)}
	link.sh("ip link add switch up type bridge")
	for i := byte(1); int(i) <= count; i++ {
		n := &node{t: t, ns: suite.NewNS(t), addr: netip.AddrFrom4([4]byte{192, 0, 2, i})}
		n.sh(`ip link set lo up
			echo 1 > /proc/sys/net/ipv6/conf/all/forwarding
			ip link add eth0 up type veth peer name p%d netns %s
			ip address add %v/24 dev eth0`, i, link.path(), n.addr)
		link.sh("ip link set p%d up master switch", i)
		n.config = wireguard.Config{
			PrivateKey: mesh.Key{1: i}, Port: port, RunDir: t.TempDir(), Program: func() (string, error) { return filepath.Abs("../../bin/troupe-wireguard") },
		}
		n.network = wireguard.Network{Cluster: mapping.Pods4, Own: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 64, i, 0}), 24), MTU: 1420, Exclusive: true}
		n.must(func() (err error) { n.device, err = wireguard.Open(n.config); return err })
		t.Cleanup(func() {
			n.must(func() error { return errors.Join(n.device.Close(), wireguard.Remove(n.config.RunDir)) })
			if left := n.sh("nft list tables; ip route show table all proto 118"); left != "" {
				t.Errorf("Remove has left:\n%s", left)
			}
		})
		nodes = append(nodes, n)
	}
	return nodes
}

func (n *node) path() string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), int(n.ns)) }

func (n *node) sh(script string, args ...any) string {
	n.t.Helper()
	out, err := exec.Command("nsenter", "--net="+n.path(), "sh", "-ec", fmt.Sprintf(script, args...)).CombinedOutput()
	if err != nil {
		n.t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

func (n *node) inNamespace(f func() error) error {
	return thread.Apart(func() error {
		if err := netns.Set(n.ns); err != nil {
			return err
		}
		return f()
	})
}

func (n *node) must(f func() error) {
	n.t.Helper()
	if err := n.inNamespace(f); err != nil {
		n.t.Fatal(err)
	}
}

// connect adds a peer, which also relays for others. Only one end of a pair gets an endpoint, so that
// their handshakes do not collide.
func (n *node) connect(peer *node, relayed ...*node) {
	n.t.Helper()
	change := meshplan.Change{Key: wireguard.PublicKey(peer.config.PrivateKey), Add: true}
	if peer.addr.Less(n.addr) {
		change.Endpoint = netip.AddrPortFrom(peer.addr, port)
	}
	for _, other := range append(relayed, peer) {
		change.Allow = append(change.Allow, other.network.Own, mapping.Prefix(other.network.Own))
		n.network.Peers = append(n.network.Peers, other.network.Own)
	}
	n.must(func() error {
		return errors.Join(n.device.SetNetwork(n.network), n.device.Apply([]meshplan.Change{change}))
	})
}

func (n *node) enableIPv6() error {
	n.network.Cluster6 = mapping.Pods6
	n.must(func() error { return n.device.SetNetwork(n.network) })
	return n.inNamespace(func() error { return n.device.SetNetwork6(n.network) })
}

// meshAddress returns the node's own address in its pod CIDR.
func (n *node) meshAddress(f clusternet.Family) netip.Addr {
	return clusternet.Select(f, mesh.Address(n.network.Own), mapping.Addr(mesh.Address(n.network.Own)))
}

// dial connects to a closed port, so it returns ECONNREFUSED if packets pass in both directions.
func (n *node) dial(to netip.Addr, timeout time.Duration) error {
	return n.inNamespace(func() error {
		c, err := net.DialTimeout("tcp", netip.AddrPortFrom(to, 1).String(), timeout)
		if err == nil {
			c.Close()
		}
		return err
	})
}

func (n *node) wantPath(to *node, families ...clusternet.Family) {
	n.t.Helper()
	for _, f := range families {
		if err := n.dial(to.meshAddress(f), timeout); !errors.Is(err, unix.ECONNREFUSED) {
			n.t.Errorf("from %v to %v: %v; want the peer's ECONNREFUSED", n.addr, to.meshAddress(f), err)
		}
	}
}

func TestARelayCarriesBothFamilies(t *testing.T) {
	nodes := newNodes(t, 3)
	relay, a, b := nodes[0], nodes[1], nodes[2]
	relay.connect(a)
	relay.connect(b)
	a.connect(relay, b)
	b.connect(relay, a)
	a.wantPath(b, clusternet.IPv4)
	a.must(func() error {
		dataDir, saved := t.TempDir(), `{"endpoints": {"relay": "192.0.2.77:4000"}}`
		if err := os.WriteFile(filepath.Join(dataDir, wireguard.SavedFile), []byte(saved), 0o600); err != nil {
			return err
		}
		// Endpoints reports where peers were last reached. It ignores the interface's endpoints, which can be guesses.
		own, peers, err := wireguard.Endpoints(dataDir, a.config.RunDir)
		if own != port || !slices.Equal(peers, []netip.AddrPort{netip.MustParseAddrPort("192.0.2.77:4000")}) {
			t.Errorf("got port %d and endpoints %v, want %d and only the saved one", own, peers, port)
		}
		return err
	})
	if got := a.sh("nft list tables; ip -6 route show proto 118"); got != "table ip troupe-mesh\n" {
		t.Errorf("an IPv4 node has:\n%s", got)
	}
	for _, n := range slices.Concat(nodes, nodes) { // the second call finds everything in place
		if err := n.enableIPv6(); err != nil {
			t.Fatal(err)
		}
	}
	a.wantPath(relay, clusternet.IPv4, clusternet.IPv6)
	b.wantPath(a, clusternet.IPv4, clusternet.IPv6)
	a.must(func() error {
		networks, _, err := wireguard.Underlay(a.addr)
		if len(networks) != 1 {
			t.Errorf("the node announces %v; want only the network of eth0", networks)
		}
		return err
	})
}

func TestUnencryptedPodTrafficIsDropped(t *testing.T) {
	nodes := newNodes(t, 2)
	a, b := nodes[0], nodes[1]
	a.connect(b)
	if err := a.enableIPv6(); err != nil {
		t.Fatal(err)
	}
	a.sh("ip address add fe80::1/64 dev eth0 nodad")
	b.sh("ip address add fe80::2/64 dev eth0 nodad")
	for f, via := range map[clusternet.Family]string{clusternet.IPv4: a.addr.String(), clusternet.IPv6: "fe80::1"} {
		// b is a node that has missed the start of the mesh.
		b.sh("ip address add %v dev lo nodad; ip route add %v via %s dev eth0 src %[1]v", b.meshAddress(f), a.meshAddress(f), via)
		for deadline := time.Now().Add(timeout); ; {
			if err := b.dial(a.meshAddress(f), 200*time.Millisecond); errors.Is(err, unix.ECONNREFUSED) || time.Now().After(deadline) {
				t.Fatalf("%v: the rule drops nothing: %v", f, err)
			}
			if !strings.Contains(a.sh("nft list chain %s troupe-mesh inbound | grep saddr", clusternet.Select(f, "ip", "ip6")), "packets 0 ") {
				break
			}
		}
	}
}

// Without IPv6 on the interface, IPv6 pod traffic must fail rather than take the default route unencrypted.
func TestASmallMTUStopsOnlyIPv6(t *testing.T) {
	nodes := newNodes(t, 2)
	a, b := nodes[0], nodes[1]
	a.connect(b)
	b.connect(a)
	a.sh("ip -6 route add default via fe80::9 dev eth0")
	if err := errors.Join(a.enableIPv6(), b.enableIPv6()); err != nil {
		t.Fatal(err)
	}
	a.network.MTU = 1200
	if err := a.enableIPv6(); err == nil || !strings.Contains(err.Error(), "IPv6 needs 1280") {
		t.Errorf("error %v; want one that names the minimum MTU of IPv6", err)
	}
	a.wantPath(b, clusternet.IPv4)
	if route := a.sh("ip route get %v 2>&1 || true", b.meshAddress(clusternet.IPv6)); !strings.Contains(route, "No route to host") {
		t.Errorf("IPv6 pod traffic has a route outside the mesh: %s", route)
	}
	a.network.MTU = 1280
	if err := a.enableIPv6(); err != nil {
		t.Fatal(err)
	}
	a.wantPath(b, clusternet.IPv6)
}

// Removing the routes from before the mesh can need quorum, which the agents have only if they reach each other.
// CarriesAgents adds a host route to each peer's mesh address, which overrides the old route.
func TestAgentsReachEachOtherDespiteOutdatedDirectRoutes(t *testing.T) {
	nodes := newNodes(t, 2)
	for i, n := range nodes {
		peer := nodes[1-i]
		n.sh("ip route add %v via %v src %v", peer.network.Own, peer.addr, n.addr)
		n.network.CarriesAgents = true
		n.connect(peer)
	}
	nodes[1].wantPath(nodes[0], clusternet.IPv4)
	nodes[0].wantPath(nodes[1], clusternet.IPv4)
}
