//go:build integration

package announce_test

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/netproxy/arp"
	"github.com/troupe-sh/troupe/test/lab"
)

// A lab host is a network namespace whose eth0 is on a virtual switch, and s.Next returns an unused address of the
// switch's subnet. A Grant tells a node to hold an address, for LeaseSeconds or else forever. A Claim is a node's
// broadcast that it holds one, and the higher generation wins.

// node is a host on the lab's switch, with its adapter. The adapter implements floating addresses, which move
// between nodes by ARP or neighbour discovery, as in MetalLB's layer 2 mode.
type node struct {
	*lab.Host
	adapter *arp.Host
	t       *testing.T
}

func newNode(t *testing.T, s *lab.Switch) node {
	h := lab.NewHost(t, lab.Options{Switch: s})
	n := node{h, arp.NewDualStack(h.Addr, h.Addr6), t}
	t.Cleanup(n.adapter.Watch(func() {}))
	return n
}

func (n node) mustInHost(f func() error) {
	n.t.Helper()
	if err := n.In(f); err != nil {
		n.t.Fatal(err)
	}
}

// hold makes the granted addresses the host's only floating addresses.
func (n node) hold(grants ...floating.Grant) {
	n.t.Helper()
	n.mustInHost(func() error { return n.adapter.Hold(n.t.Context(), grants) })
}

func (n node) announce(c floating.Claim) {
	n.t.Helper()
	n.mustInHost(func() error { return n.adapter.Announce(n.t.Context(), []floating.Claim{c}) })
}

func (n node) held() (held []netip.Addr) {
	n.t.Helper()
	n.mustInHost(func() (err error) {
		held, err = n.adapter.Held(n.t.Context())
		return err
	})
	return held
}

func (n node) probe(a netip.Addr) (result floating.ProbeResult) {
	n.t.Helper()
	n.mustInHost(func() error {
		results, err := n.adapter.Probe(n.t.Context(), []netip.Addr{a})
		result = results[a]
		return err
	})
	return result
}

func (n node) eventually(what string, holds func() bool) {
	n.t.Helper()
	lab.Eventually(n.t, time.Minute, what, func() error {
		if !holds() {
			return fmt.Errorf("not yet: %s", n.Exec("sh", "-c", "ip address; ip neighbour"))
		}
		return nil
	})
}

func (n node) waitClaim(c floating.Claim) {
	n.t.Helper()
	n.eventually(fmt.Sprint("the claim ", c, " arrives"), func() bool { return slices.Contains(n.adapter.Claims(), c) })
}

// send sends one datagram, which makes the kernel resolve to, and returns the source address that it chose.
func (n node) send(to netip.Addr) (source netip.Addr) {
	n.t.Helper()
	n.mustInHost(func() error {
		conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
		if err != nil {
			return err
		}
		defer conn.Close()
		source = conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
		_, err = conn.Write([]byte("hello"))
		return err
	})
	return source
}

// waitNeighbour waits until the kernel's neighbour entry for a has the holder's Ethernet address.
func (n node) waitNeighbour(a netip.Addr, holder node) {
	n.t.Helper()
	mac := strings.Fields(holder.Exec("ip", "-brief", "link", "show", "eth0"))[2]
	n.eventually(fmt.Sprint(a, " resolves to ", mac), func() bool { return strings.Contains(n.Exec("ip", "neighbour", "show", a.String()), mac) })
}

// A client follows a floating address from the first node to the second. A Claim with a generation announces the
// holder, and one without is only a query.
func TestAnAddressMoves(t *testing.T) {
	for _, f := range []clusternet.Family{clusternet.IPv4, clusternet.IPv6} {
		t.Run(f.String(), func(t *testing.T) {
			s := lab.NewSwitch(t).EnableIPv6()
			first, second, client := newNode(t, s), newNode(t, s), newNode(t, s)
			free := s.Next()
			address, subnet := clusternet.Select(f, free, s.IPv6Of(free)), clusternet.Select(f, s.Prefix, s.Prefix6)
			if got := second.probe(address); !got.Silent() || got.Subnet != subnet {
				t.Fatalf("probe of a free address = %+v, want no response and the switch's subnet", got)
			}

			first.hold(floating.Grant{Address: address, LeaseSeconds: 600})
			second.eventually("the holder's kernel answers a probe", func() bool { return second.probe(address).Answered })
			if source := first.send(clusternet.Select(f, client.Addr, client.Addr6)); source != clusternet.Select(f, first.Addr, first.Addr6) {
				t.Errorf("the holder sends from %s, want its own address", source)
			}
			client.send(address)
			client.waitNeighbour(address, first)

			first.announce(floating.Claim{Address: address, Generation: 1})
			second.waitClaim(floating.Claim{Address: address, Generation: 1})
			second.announce(floating.Claim{Address: address})
			first.waitClaim(floating.Claim{Address: address})
			client.waitNeighbour(address, first) // a query diverts nothing

			second.hold(floating.Grant{Address: address})
			second.eventually("the client follows an announcement", func() bool {
				second.announce(floating.Claim{Address: address, Generation: 2}) // for a second, ARP ignores a change
				return !strings.Contains(client.Exec("ip", "neighbour", "show", address.String()), strings.Fields(first.Exec("ip", "-brief", "link", "show", "eth0"))[2])
			})
			client.waitNeighbour(address, second)
			first.waitClaim(floating.Claim{Address: address, Generation: 2})
			first.hold()
			if a, b := first.held(), second.held(); len(a) > 0 || !slices.Equal(b, []netip.Addr{address}) {
				t.Errorf("the nodes hold %v and %v, want the address only on the second", a, b)
			}

			second.mustInHost(func() error {
				return second.adapter.Renew(t.Context(), []floating.Grant{{Address: address, LeaseSeconds: 1}})
			})
			second.eventually("the lease expires", func() bool { return len(second.held()) == 0 })
		})
	}
}

func TestOtherIPv6AddressesOfTheHostAreLeftAlone(t *testing.T) {
	s := lab.NewSwitch(t).EnableIPv6()
	n, other := newNode(t, s), newNode(t, s)
	n.Exec("ip", "address", "add", "fd77:77::f0/128", "dev", "eth0", "nodad", "noprefixroute", "preferred_lft", "0") // as by keepalived
	n.Exec("ip", "address", "add", "fd77:78::5/128", "dev", "eth0", "nodad")                                         // as by DHCPv6
	n.Exec("ip", "route", "add", "fd77:78::/64", "dev", "eth0")
	other.Exec("ip", "address", "add", "fd77:78::6/64", "dev", "eth0", "nodad")
	before := n.Exec("ip", "-6", "-brief", "address")

	n.eventually("a probe finds the subnet by its route", func() bool {
		return n.probe(netip.MustParseAddr("fd77:78::6")) == floating.ProbeResult{Subnet: netip.MustParsePrefix("fd77:78::/64"), Answered: true}
	})
	if err := n.In(func() error { return n.adapter.Hold(t.Context(), []floating.Grant{{Address: n.Addr6}}) }); err == nil || !strings.Contains(err.Error(), "own address") {
		t.Errorf("holding the host's own address: %v", err)
	}
	routed := netip.MustParseAddr("2001:db8::1")
	n.hold(floating.Grant{Address: routed})
	if held := n.held(); !slices.Equal(held, []netip.Addr{routed}) {
		t.Errorf("the host holds %v", held)
	}
	n.mustInHost(func() error { return arp.Remove(t.Context()) })
	if after := n.Exec("ip", "-6", "-brief", "address"); after != before {
		t.Errorf("the addresses were\n%s\nand are\n%s", before, after)
	}
}
