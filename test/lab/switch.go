package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/thread"
)

// Switch is a network that hosts share: a bridge in its own network namespace, with no route to the real machine
// or beyond.
type Switch struct {
	t       TB
	dir     string
	ns      string
	Prefix  netip.Prefix      // its IPv4 subnet
	Prefix6 netip.Prefix      // invalid until [Switch.EnableIPv6]
	last    netip.Addr        // the last allocated address
	ports   map[string]string // bridge port names, by host ID
	routed  bool              // the hosts' default route leads to the switch's own address
	site    byte              // makes the MAC addresses of sites differ
	sites   byte              // the number of sites that are connected to this switch
	taps    []*os.File        // of [Switch.SetLink]
}

const bridge = "switch"

// chains are the nftables hooks for packets through, to and from the bridge.
var chains = []string{"forward", "input", "output"}

// NewSwitch creates a switch. It is removed when the test ends, after its hosts.
func NewSwitch(t TB) *Switch {
	t.Helper()
	return newSwitch(t, netip.MustParsePrefix("192.168.77.0/24"))
}

func newSwitch(t TB, prefix netip.Prefix) *Switch {
	t.Helper()
	checkPrerequisites(t)
	s := &Switch{t: t, dir: shortDir(t), Prefix: prefix, ports: map[string]string{}}
	s.ns, s.last = filepath.Join(s.dir, "netns"), s.Prefix.Addr()
	t.Cleanup(func() { removeDir(t, s.dir) })
	t.Cleanup(s.closeTaps)
	if err := makeNetwork(s.ns); err != nil {
		t.Fatalf("network namespace of the switch: %v", err)
	}
	own := s.Next()
	err := inNetwork(s.ns, func() error {
		b := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: bridge}}
		if err := netlink.LinkAdd(b); err != nil {
			return err
		}
		if err := addAddress(b, netip.PrefixFrom(own, s.Prefix.Bits())); err != nil {
			return err
		}
		return netlink.LinkSetUp(b)
	})
	if err != nil {
		t.Fatalf("switch: %v", err)
	}
	s.nft("add table bridge lab")
	for _, chain := range chains {
		s.nft(fmt.Sprintf("add chain bridge lab %s { type filter hook %[1]s priority 0; }", chain))
	}
	return s
}

func addAddress(l netlink.Link, p netip.Prefix) error {
	a, err := netlink.ParseAddr(p.String())
	if err != nil {
		return err
	}
	if p.Addr().Is6() {
		a.Flags = unix.IFA_F_NODAD // usable immediately
	}
	return netlink.AddrAdd(l, a)
}

// Next allocates an unused address in the switch's subnet.
func (s *Switch) Next() netip.Addr {
	s.last = s.last.Next()
	return s.last
}

// Addr is the switch's own address, on which Consul servers listen.
func (s *Switch) Addr() netip.Addr { return s.Prefix.Addr().Next() }

// Command returns a command that runs in the switch's network namespace.
func (s *Switch) Command(name string, args ...string) *exec.Cmd {
	return exec.Command("nsenter", append([]string{"--net=" + s.ns, "--", name}, args...)...)
}

// http returns a client that connects from the switch.
func (s *Switch) http() *http.Client {
	return &http.Client{Timeout: time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, address string) (c net.Conn, err error) {
			err = inNetwork(s.ns, func() (err error) {
				var d net.Dialer
				c, err = d.DialContext(ctx, network, address)
				return err
			})
			return c, err
		},
	}}
}

// nft runs an nft command in the switch's network namespace.
func (s *Switch) nft(command string) {
	s.t.Helper()
	if _, err := output(s.Command("nft", command)); err != nil {
		s.t.Fatalf("%v", err)
	}
}

// plug connects h to the switch, with h.Addr on its eth0.
func (s *Switch) plug(h *Host) error {
	port := fmt.Sprintf("p%d", len(s.ports)+1)
	if old, ok := s.ports[h.ID]; ok {
		port = old
	}
	s.ports[h.ID] = port
	return inNetwork(s.ns, func() error {
		host, err := netns.GetFromPath(h.ns)
		if err != nil {
			return err
		}
		defer host.Close()
		if old, err := netlink.LinkByName(port); err == nil { // left over from before a reboot
			// The kernel deletes it too, in the background, with the host's old network namespace.
			if err := netlink.LinkDel(old); err != nil && !errors.Is(err, unix.ENODEV) {
				return err
			}
		}
		mac := append([]byte{2, s.site}, h.Addr.AsSlice()...) // stable across reboots, like a real NIC's
		veth := &netlink.Veth{
			LinkAttrs: netlink.LinkAttrs{Name: port}, PeerName: "eth0", PeerHardwareAddr: mac, PeerNamespace: netlink.NsFd(host),
		}
		if err := netlink.LinkAdd(veth); err != nil {
			return err
		}
		b, err := netlink.LinkByName(bridge)
		if err != nil {
			return err
		}
		if err := netlink.LinkSetMaster(veth, b); err != nil {
			return err
		}
		if err := netlink.LinkSetUp(veth); err != nil {
			return err
		}
		return inNetwork(h.ns, func() error {
			eth0, err := netlink.LinkByName("eth0")
			if err != nil {
				return err
			}
			if err := addAddress(eth0, netip.PrefixFrom(h.Addr, s.Prefix.Bits())); err != nil {
				return err
			}
			if err := netlink.LinkSetUp(eth0); err != nil {
				return err
			}
			if err := s.configureIPv6(h); err != nil || !s.routed {
				return err
			}
			return netlink.RouteAdd(&netlink.Route{LinkIndex: eth0.Attrs().Index, Gw: s.Addr().AsSlice()})
		})
	})
}

// AddTap adds a port for a virtual machine, which must run in [Switch.Command].
func (s *Switch) AddTap(name string) {
	s.t.Helper()
	s.ip("tuntap", "add", name, "mode", "tap")
	s.ip("link", "set", name, "master", bridge, "up")
}

// Move gives a host a new address, as a DHCP server might. Its agent must not be running.
func (s *Switch) Move(h *Host) {
	s.t.Helper()
	old := h.Addr
	h.Addr = s.Next()
	for i, flag := range h.Options.Flags {
		if flag == old.String() {
			h.Options.Flags[i] = h.Addr.String()
		}
	}
	err := inNetwork(h.ns, func() error {
		eth0, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		was, err := netlink.ParseAddr(netip.PrefixFrom(old, s.Prefix.Bits()).String())
		if err != nil {
			return err
		}
		if err := netlink.AddrDel(eth0, was); err != nil {
			return err
		}
		return addAddress(eth0, netip.PrefixFrom(h.Addr, s.Prefix.Bits()))
	})
	if err != nil {
		s.t.Fatalf("another address for %s: %v", h.Name, err)
	}
}

// Cut disconnects the hosts simultaneously.
func (s *Switch) Cut(hosts ...*Host) {
	s.t.Helper()
	var lines bytes.Buffer
	for _, h := range hosts {
		fmt.Fprintf(&lines, "link set %s down\n", s.ports[h.ID])
	}
	c := s.Command("ip", "-batch", "-")
	c.Stdin = &lines
	if _, err := output(c); err != nil {
		s.t.Fatalf("%v", err)
	}
}

// Separate partitions the network into the given hosts and all others. Both sides still reach Consul.
func (s *Switch) Separate(side ...*Host) {
	s.t.Helper()
	s.dropAcross(side, "")
}

// SeparatePods is [Switch.Separate] for IPv4 pod traffic only, both direct and in VXLAN.
func (s *Switch) SeparatePods(side ...*Host) {
	s.t.Helper()
	s.dropAcross(side, "ip saddr != "+s.Prefix.String())
	s.dropAcross(side, "ip daddr != "+s.Prefix.String())
	s.dropAcross(side, "udp dport 8472")
}

// dropAcross drops the packets between side and all other hosts that match an nftables expression.
func (s *Switch) dropAcross(side []*Host, match string) {
	s.t.Helper()
	var ports []string
	for _, h := range side {
		ports = append(ports, s.ports[h.ID])
	}
	s.nft(fmt.Sprintf("add rule bridge lab forward iifname { %s } oifname != { %[1]s } %[2]s drop; "+
		"add rule bridge lab forward iifname != { %[1]s } oifname { %[1]s } %[2]s drop", strings.Join(ports, ", "), match))
}

// Heal undoes Cut, Separate, SeparatePods, Drop, Confine and Slow.
func (s *Switch) Heal() {
	s.t.Helper()
	for _, port := range s.ports {
		s.ip("link", "set", port, "up")
		_, _ = output(s.Command("tc", "qdisc", "del", "dev", port, "root")) // there may be none
	}
	for _, chain := range chains {
		s.nft("flush chain bridge lab " + chain)
	}
}

// Drop drops the packets from one host to another, in that direction only.
func (s *Switch) Drop(from, to *Host) {
	s.t.Helper()
	s.nft(fmt.Sprintf("add rule bridge lab forward ip saddr %s ip daddr %s drop", from.Addr, to.Addr))
	if from.Addr6.IsValid() && to.Addr6.IsValid() {
		s.nft(fmt.Sprintf("add rule bridge lab forward ip6 saddr %s ip6 daddr %s drop", from.Addr6, to.Addr6))
	}
}

// Confine drops packets whose source is outside the switch's subnet, as cloud networks do. This blocks pod traffic
// that is not tunnelled.
func (s *Switch) Confine() {
	s.t.Helper()
	s.nft(fmt.Sprintf("add rule bridge lab forward ip saddr != %s drop", s.Prefix))
	if s.Prefix6.IsValid() {
		s.ConfineIPv6()
	}
}

// ConfineBetween is [Switch.Confine] for the IPv4 packets between two hosts.
func (s *Switch) ConfineBetween(a, b *Host) {
	s.t.Helper()
	s.nft(fmt.Sprintf("add rule bridge lab forward iifname { %s, %s } oifname { %[1]s, %[2]s } ip saddr != %s drop", s.ports[a.ID], s.ports[b.ID], s.Prefix))
}

// Slow limits the traffic to h, in kilobits per second.
func (s *Switch) Slow(h *Host, kilobits int) {
	s.t.Helper()
	if _, err := output(s.Command("tc", "qdisc", "replace", "dev", s.ports[h.ID], "root", "tbf", "rate", fmt.Sprintf("%dkbit", kilobits), "burst", "16kb", "latency", "400ms")); err != nil {
		s.t.Fatalf("%v", err)
	}
}

// Sent returns the traffic that h has sent since it was connected.
func (s *Switch) Sent(h *Host) (bytes, packets uint64) {
	s.t.Helper()
	err := inNetwork(s.ns, func() error {
		port, err := netlink.LinkByName(s.ports[h.ID])
		if err == nil {
			bytes, packets = port.Attrs().Statistics.RxBytes, port.Attrs().Statistics.RxPackets
		}
		return err
	})
	if err != nil {
		s.t.Fatalf("what %s has sent: %v", h.Name, err)
	}
	return bytes, packets
}

func (s *Switch) ip(args ...string) {
	s.t.Helper()
	if _, err := output(s.Command("ip", args...)); err != nil {
		s.t.Fatalf("%v", err)
	}
}

// inNetwork runs f in a network namespace.
func inNetwork(path string, f func() error) error {
	return thread.Apart(func() error {
		ns, err := netns.GetFromPath(path)
		if err != nil {
			return err
		}
		defer ns.Close()
		if err := netns.Set(ns); err != nil {
			return err
		}
		return f()
	})
}
