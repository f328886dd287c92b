//go:build integration

package nft_test

import (
	"errors"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"github.com/vishvananda/netns"

	"github.com/troupe-sh/troupe/netproxy/addrtest"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/netproxy/suite"
	"github.com/troupe-sh/troupe/runtime/container"
)

// A lab (forward_test.go) is a node with pods and an external host, in network namespaces. Its methods translate IPv4
// addresses into the family under test. HostPorts.Lead sets a pod's host ports, and removes them if it has none. The
// node, l.host, has nodeIP towards l.outside, 198.51.100.1 towards another node, l.others, and gatewayIP towards its
// pods. servePods starts servers on port 8080 that respond with their pod's IP. published (hostports_test.go) is an
// IPv4 pod with one host port.

// dualStackPod returns a pod with an IPv4 address and its IPv6 counterpart.
func dualStackPod(id, ip string, ports ...container.HostPort) container.Published {
	addr := netip.MustParseAddr(ip)
	return container.Published{Pod: id, Addr: addr, Addr6: addrtest.IPv6.Addr(addr), Ports: ports, DNS: netip.MustParseAddr(dnsIP)}
}

func (l *lab) publishPod(h *nft.HostPorts, p container.Published) {
	l.t.Helper()
	if err := h.Lead(p); err != nil {
		l.t.Fatal(err)
	}
}

func (l *lab) expectRefused(from netns.NsHandle, to string) {
	l.t.Helper()
	if _, err := l.dial(from, "tcp4", to); !errors.Is(err, syscall.ECONNREFUSED) {
		l.t.Errorf("%s: got %v, want a refusal", to, err)
	}
}

// expectServer connects to an address, and checks which server responds and which client address it sees.
func (l *lab) expectServer(from netns.NsHandle, to, wantServer, wantClient string) {
	l.t.Helper()
	if server, client := l.connect(from, to); server != wantServer || client != wantClient {
		l.t.Errorf("%s: %s sees %s, want %s to see %s", to, server, client, wantServer, wantClient)
	}
}

// Port 81 is on all addresses, 82 only on nodeIP, 83 only in the other IP family, and 84 on 0.0.0.0, which excludes
// IPv6. A pod that connects to its own host port is masqueraded.
func TestHostPortsForward(t *testing.T) {
	addrtest.Run(t, func(t *testing.T, f addrtest.Family) {
		const pod, next = "10.64.0.2", "10.64.0.3"
		l := newLabOf(t, f, pod, next)
		l.servePods()
		h, node := nft.NewHostPorts(int(l.host)), netip.MustParseAddr(nodeIP)
		port := func(protocol string, number uint16, hostIP netip.Addr) container.HostPort {
			return container.HostPort{Protocol: protocol, HostPort: number, ContainerPort: 8080, HostIP: hostIP}
		}
		udp, otherFamily := port("UDP", 8125, netip.Addr{}), (addrtest.IPv6 - f).Addr(node)
		l.publishPod(h, dualStackPod("a", pod, port("TCP", 81, netip.Addr{}), port("TCP", 82, f.Addr(node)), port("TCP", 83, otherFamily), port("TCP", 84, netip.IPv4Unspecified()), udp))
		l.expectServer(l.outside, nodeIP+":81", pod, outsideIP)
		l.expectServer(l.host, nodeIP+":81", pod, nodeIP)
		l.expectServer(l.pods[pod], nodeIP+":81", pod, gatewayIP)
		l.expectServer(l.outside, nodeIP+":82", pod, outsideIP)
		l.expectRefused(l.others, "198.51.100.1:82")
		l.expectRefused(l.outside, nodeIP+":83")
		if f == addrtest.IPv6 {
			l.expectRefused(l.outside, nodeIP+":84")
			l.expectRefused(l.host, "[::1]:81") // so that a client of "localhost" tries 127.0.0.1 next
		}

		if err := h.Exclude([]netip.Addr{node, addrtest.IPv6.Addr(node)}); err != nil {
			t.Fatal(err)
		}
		l.expectRefused(l.outside, nodeIP+":81")
		if err := h.Exclude(nil); err != nil {
			t.Fatal(err)
		}

		// The client keeps one UDP socket while the port moves to another pod.
		send := l.sender(l.outside, nodeIP+":8125")
		expectResponse(t, "the first pod", send, pod)
		l.publishPod(h, dualStackPod("b", next, udp))
		l.publishPod(h, container.Published{Pod: "a", DNS: netip.MustParseAddr(dnsIP)})
		expectResponse(t, "its replacement", send, next)
		l.publishPod(h, container.Published{Pod: "b"})
		if out, err := runIn(l.host, "nft", "list tables"); err != nil || strings.Contains(string(out), "hostports") {
			t.Errorf("without host ports: %v: %s; want no table for them", err, out)
		}
	})
}

func TestAddingIPv6LeavesIPv4HostPortsAlone(t *testing.T) {
	ns := suite.NewNS(t)
	list := func(p container.Published) string {
		err := nft.NewHostPorts(int(ns)).Lead(p)
		out, listErr := runIn(ns, "nft", "-a", "list ruleset ip")
		if err != nil || listErr != nil {
			t.Fatalf("publish and list the host ports: %v, %v: %s", err, listErr, out)
		}
		return string(out)
	}
	dual := published
	dual.Addr6 = addrtest.IPv6.Addr(dual.Addr)
	if before, after := list(published), list(dual); before != after {
		t.Errorf("the rules were\n%sand are\n%s", before, after)
	}
}

// The pod sends from 10.64.0.77, which is not its address. A counter shows whether the node has forwarded that.
func TestAPodSendsOnlyFromItsIPv6Address(t *testing.T) {
	const pod, server = "10.64.0.2", "10.64.0.3"
	l := newLabOf(t, addrtest.IPv6, pod, server)
	l.servePods()
	l.sh(l.host, `nft 'table inet count { chain c { type filter hook forward priority 0; ip6 saddr 10.64.0.77 counter; }; }'`)
	forwarded := func() bool {
		l.sh(l.pods[pod], "ip addr add 10.64.0.77/32 dev eth0; ip route add %s via fe80::1 dev eth0 src 10.64.0.77", server)
		c, err := l.dial(l.pods[pod], "udp4", server+":8080")
		if err == nil {
			_, err = c.Write([]byte("?"))
		}
		if err != nil {
			t.Fatal(err)
		}
		l.sh(l.pods[pod], "ip route del %s; ip addr del 10.64.0.77/32 dev eth0", server)
		l.expectServer(l.pods[pod], server+":8080", server, pod) // follows the datagram on the same link
		out, err := runIn(l.host, "nft", "list table inet count")
		if err != nil {
			t.Fatalf("nft list table: %v: %s", err, out)
		}
		return !strings.Contains(string(out), "packets 0 ")
	}
	if forwarded() {
		t.Error("a datagram from another address was forwarded")
	}
	l.sh(l.host, "nft flush chain ip troupe source-check")
	if !forwarded() {
		t.Error("the datagram is lost even without the rule, so this test proves nothing")
	}
}

func TestRemoveDeletesBothFamilies(t *testing.T) {
	ns := suite.NewNS(t)
	for _, f := range []addrtest.Family{addrtest.IPv4, addrtest.IPv6} {
		plan := ruleset.NewPlan(ruleset.Env{Family: f.Family()}, ruleset.NewRules())
		if err := nft.NewOf(int(ns), f.Family()).Change(t.Context(), plan.Repair(ruleset.NewRules())); err != nil {
			t.Fatal(err)
		}
	}
	err := nft.NewHostPorts(int(ns)).Lead(dualStackPod("a", "10.64.0.2", published.Ports...))
	for range 2 {
		inNamespace(t, ns, func() { err = errors.Join(err, nft.Remove()) })
	}
	if out, listErr := runIn(ns, "nft", "list tables"); err != nil || listErr != nil || len(out) > 0 {
		t.Errorf("publish and remove: %v; list: %v; want no tables, got: %s", err, listErr, out)
	}
}
