//go:build integration

package route_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/netproxy/route"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/netproxy/suite"
)

// host is a node with a Service table and one pod, connected as package sandbox connects it.
type host struct {
	pathset.Machine
	ns, pod netns.NsHandle
	podAddr netip.Addr
	routes  *route.Routes
	table   *nft.Table
	plan    *ruleset.Plan
}

var ranges = ruleset.Env{ServiceCIDR: netip.MustParsePrefix("10.96.0.0/16"), ClusterCIDR: netip.MustParsePrefix("10.64.0.0/10")}

// newRouter joins two networks, 192.0.2.0/24 and 198.51.100.0/24.
func newRouter(t testing.TB) netns.NsHandle {
	ns := suite.NewNS(t)
	sh(t, ns, `ip link set lo up
		echo 1 > /proc/sys/net/ipv4/ip_forward
		for n in 192.0.2 198.51.100; do
			ip link add br$n type bridge
			ip link set br$n up
			ip addr add $n.254/24 dev br$n
		done`)
	return ns
}

// newHost creates node n on a network of the router, with the address
// NETWORK.n and the pod CIDR 10.64.n.0/24.
func newHost(t testing.TB, router netns.NsHandle, network string, n int) *host {
	h := &host{
		Machine: pathset.Machine{Name: fmt.Sprint("h", n), Addr: netip.MustParseAddr(fmt.Sprintf("%s.%d", network, n)), Pods: netip.MustParsePrefix(fmt.Sprintf("10.64.%d.0/24", n))},
		ns:      suite.NewNS(t), pod: suite.NewNS(t), podAddr: netip.MustParseAddr(fmt.Sprintf("10.64.%d.2", n)),
	}
	sh(t, h.ns, `ip link set lo up
		echo 1 > /proc/sys/net/ipv4/ip_forward
		echo 1 > /proc/sys/net/ipv4/conf/all/rp_filter
		echo 1 > /proc/sys/net/ipv4/conf/default/rp_filter
		ip addr add %v/32 dev lo
		ip route add unreachable 10.64.0.0/10 proto 116 metric 65536
		ip link add eth0 type veth peer name h%d netns %s
		ip addr add %v/24 dev eth0
		ip link set eth0 up
		ip route add default via %s.254`, pathset.Hop(h.Pods), n, namespacePath(router), h.Addr, network)
	sh(t, router, "ip link set h%d up master br%s", n, network)
	sh(t, h.pod, `ip link set lo up
		ip link add eth0 type veth peer name trp0 netns %s
		ip addr add %v/32 dev eth0
		ip link set eth0 up
		ip route add 169.254.1.1 dev eth0 scope link
		ip route add default via 169.254.1.1`, namespacePath(h.ns), h.podAddr)
	sh(t, h.ns, `ip link set trp0 address ee:ee:ee:ee:ee:ee up
		ip route add %v dev trp0 src %v proto 116`, h.podAddr, pathset.Hop(h.Pods))
	sh(t, h.pod, "ip neigh replace 169.254.1.1 lladdr ee:ee:ee:ee:ee:ee dev eth0 nud permanent")
	h.routes, h.table, h.plan = open(t, h.ns), nft.New(int(h.ns)), ruleset.NewPlan(ranges, ruleset.NewRules())
	if err := h.table.Change(t.Context(), h.plan.Repair(ruleset.NewRules())); err != nil {
		t.Fatal(err)
	}
	return h
}

// syncRoutes writes each host's routes to the others, and sets its pod's MTU.
func syncRoutes(t testing.TB, hosts ...*host) {
	t.Helper()
	for _, h := range hosts {
		var others []pathset.Machine
		for _, o := range hosts {
			if o != h {
				others = append(others, o.Machine)
			}
		}
		links, err := h.routes.Links(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		w := pathset.For(h.Machine, others, links)
		there, err := h.routes.Read(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := h.routes.Change(t.Context(), pathset.Diff(there, w.Paths)); err != nil {
			t.Fatal(err)
		}
		if there, err = h.routes.Read(t.Context()); err != nil || !pathset.Diff(there, w.Paths).Empty() {
			t.Fatalf("after the change, got the error %v and\n%v\nwant\n%v", err, there, w.Paths)
		}
		h.setMTU(t, w.MTU)
	}
}

func (h *host) setMTU(t testing.TB, mtu int) {
	sh(t, h.pod, "ip link set eth0 mtu %d", mtu)
	sh(t, h.ns, "ip link set trp0 mtu %d", mtu)
}

const testTimeout = 3 * time.Minute

// listen starts a TCP server in a namespace, which sends each client its source address and then echoes.
func listen(t testing.TB, ns netns.NsHandle, at netip.AddrPort) {
	t.Helper()
	inNamespace(t, ns, func() {
		l, err := net.ListenTCP(clusternet.Select(clusternet.FamilyOf(at.Addr()), "tcp4", "tcp6"), net.TCPAddrFromAddrPort(at))
		if err != nil {
			t.Error(err)
			return
		}
		t.Cleanup(func() { l.Close() })
		go func() {
			for {
				c, err := l.AcceptTCP()
				if err != nil {
					return
				}
				go func() {
					defer c.Close()
					from := c.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().As16()
					c.Write(from[:])
					io.Copy(c, c)
				}()
			}
		}()
	})
}

// call connects from a namespace, sends size bytes and gets them back; it
// returns the address that the other side saw.
func call(t testing.TB, ns netns.NsHandle, to netip.AddrPort, size int) (seen netip.Addr, err error) {
	t.Helper()
	inNamespace(t, ns, func() {
		var c net.Conn
		if c, err = net.DialTimeout("tcp", to.String(), testTimeout); err != nil {
			return
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(testTimeout))
		var from [16]byte
		if _, err = io.ReadFull(c, from[:]); err != nil {
			return
		}
		seen = netip.AddrFrom16(from).Unmap()
		sent := bytes.Repeat([]byte("0123456789abcdef"), size/16)
		go c.Write(sent)
		got := make([]byte, len(sent))
		if _, err = io.ReadFull(c, got); err == nil && !bytes.Equal(sent, got) {
			err = errors.New("the echo differs from the data sent")
		}
	})
	return seen, err
}

// expectSource exchanges 1 MiB with port 80 of an address, and checks that the server sees the source want.
func expectSource(t testing.TB, what string, from netns.NsHandle, to, want netip.Addr) {
	t.Helper()
	seen, err := call(t, from, netip.AddrPortFrom(to, 80), 1<<20)
	if err != nil || seen != want {
		t.Errorf("%s: seen as %v, error %v; want %v", what, seen, err, want)
	}
}

// Between pods, the source address is kept. A node connects to pods from pathset.Hop, its own address in its pod CIDR.
// Traffic that leaves the pod range is masqueraded.
func TestDirectRoutesOnOneLink(t *testing.T) {
	router := newRouter(t)
	a, b := newHost(t, router, "192.0.2", 1), newHost(t, router, "192.0.2", 2)
	syncRoutes(t, a, b)
	listen(t, b.pod, netip.MustParseAddrPort("0.0.0.0:80"))
	listen(t, b.ns, netip.AddrPortFrom(b.Addr, 80))
	expectSource(t, "pod to pod", a.pod, b.podAddr, a.podAddr)
	expectSource(t, "node to pod", a.ns, b.podAddr, pathset.Hop(a.Pods))
	expectSource(t, "pod to another node's own address", a.pod, b.Addr, a.Addr)
	if got := sh(t, a.ns, "ip -br link"); bytes.Contains([]byte(got), []byte(pathset.TunnelName)) {
		t.Errorf("a tunnel exists although all nodes share a link:\n%s", got)
	}
	if p := largestPacket(t, a, b); p != 1500 {
		t.Errorf("the largest packet has %d bytes, want 1500", p)
	}
	if _, err := call(t, a.pod, netip.MustParseAddrPort("10.64.2.77:80"), 16); !errors.Is(err, unix.EHOSTUNREACH) {
		t.Errorf("unused pod address: got %v, want EHOSTUNREACH", err)
	}
	if _, err := call(t, a.pod, netip.MustParseAddrPort("10.64.99.2:80"), 16); !errors.Is(err, unix.EHOSTUNREACH) {
		t.Errorf("address in no node's pod CIDR: got %v, want EHOSTUNREACH", err)
	}
}

// The router knows no pod addresses, so traffic to c uses VXLAN, which takes 50 bytes of each packet. pathset.Hop is a
// node's own address in its pod CIDR.
func TestTunnelAcrossARouter(t *testing.T) {
	router := newRouter(t)
	a, b, c := newHost(t, router, "192.0.2", 1), newHost(t, router, "192.0.2", 2), newHost(t, router, "198.51.100", 3)
	syncRoutes(t, a, b, c)
	for _, h := range []*host{b, c} {
		listen(t, h.pod, netip.MustParseAddrPort("0.0.0.0:80"))
		listen(t, h.ns, netip.AddrPortFrom(h.Addr, 80))
	}
	expectSource(t, "pod to pod on the link", a.pod, b.podAddr, a.podAddr)
	expectSource(t, "pod to pod behind the router", a.pod, c.podAddr, a.podAddr)
	expectSource(t, "the reverse direction", c.pod, b.podAddr, c.podAddr)
	expectSource(t, "node to pod behind the router", a.ns, c.podAddr, pathset.Hop(a.Pods))
	expectSource(t, "pod to another node's own address behind the router", a.pod, c.Addr, a.Addr)
	if p := largestPacket(t, a, c); p != 1450 {
		t.Errorf("the largest packet has %d bytes, want 1450", p)
	}
	a.setMTU(t, 1500) // as for a pod that was created before the tunnel
	expectSource(t, "a pod with too large an MTU", a.pod, c.podAddr, a.podAddr)

	// A frontend without an address is a node port. Outside is the external traffic policy Cluster, which masquerades.
	backend, _ := ruleset.AddrOf(c.podAddr)
	service := ruleset.Service{Ports: []ruleset.Port{{
		Name: "s", Proto: ruleset.TCP, Fronts: []ruleset.Front{{Port: 80, Way: ruleset.Outside}},
		Any: []ruleset.Endpoint{{Backend: ruleset.Backend{Addr: backend, Port: 80}}},
	}}}
	change, _, err := a.plan.Set("default/s", service)
	if err == nil {
		err = a.table.Change(t.Context(), change)
	}
	if err != nil {
		t.Fatal(err)
	}
	expectSource(t, "from outside by a node port to a pod behind the router", router, a.Addr, pathset.Hop(a.Pods))
}

// largestPacket returns the size of the largest unfragmented UDP packet from a's pod to b's pod.
func largestPacket(t testing.TB, a, b *host) (largest int) {
	t.Helper()
	var server *net.UDPConn
	inNamespace(t, b.pod, func() {
		var err error
		if server, err = net.ListenUDP("udp4", &net.UDPAddr{Port: 90}); err != nil {
			t.Error(err)
		}
	})
	defer server.Close()
	const headers = 20 + 8 // of IP and UDP
	inNamespace(t, a.pod, func() {
		c, err := net.DialUDP("udp4", nil, &net.UDPAddr{IP: b.podAddr.AsSlice(), Port: 90})
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		raw, err := c.SyscallConn()
		if err == nil {
			err = raw.Control(func(fd uintptr) {
				if e := unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_DO); e != nil {
					t.Error(e)
				}
			})
		}
		if err != nil {
			t.Error(err)
		}
		for size := 1600; size > 1300 && largest == 0; size -= 10 {
			_, err := c.Write(make([]byte, size-headers))
			if errors.Is(err, unix.EMSGSIZE) {
				continue
			}
			if err != nil {
				t.Error(err)
				return
			}
			server.SetReadDeadline(time.Now().Add(testTimeout))
			n, err := server.Read(make([]byte, 2000))
			if err != nil {
				t.Errorf("%d bytes: %v", size, err)
			}
			largest = n + headers
		}
	})
	return largest
}
