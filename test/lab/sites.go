package lab

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// NewInternet returns a switch with addresses that count as public, from a range for documentation.
// Its first host gets 203.0.113.2. The default route of its hosts leads nowhere.
func NewInternet(t TB) *Switch {
	t.Helper()
	s := newSwitch(t, netip.MustParsePrefix("203.0.113.0/24"))
	s.routed = true
	return s
}

// Site is a private network behind a NAT router that accepts no connection from outside. Every site
// has the same range, and its first host gets 192.168.1.2.
type Site struct {
	*Switch
	// Router is the site's port on the internet, for [Switch.Cut] and [Switch.Drop]. It runs nothing.
	Router   *Host
	internet *Switch
}

// NewSite connects a new site to the result of [NewInternet].
func (s *Switch) NewSite() *Site {
	t := s.t
	t.Helper()
	lan := newSwitch(t, netip.MustParsePrefix("192.168.1.0/24"))
	s.sites++
	lan.routed, lan.site = true, s.sites
	site := &Site{Switch: lan, internet: s, Router: &Host{t: t, ID: lan.dir, Name: "router", ns: lan.ns, Addr: s.Next()}}
	if err := errors.Join(s.plug(site.Router), site.Router.In(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0o644) })); err != nil {
		t.Fatalf("connect a site: %v", err)
	}
	lan.nft(`table ip router {
		chain prerouting { type nat hook prerouting priority dstnat; }
		chain postrouting { type nat hook postrouting priority srcnat; oifname eth0 masquerade fully-random; }
		chain forward { type filter hook forward priority 0; ct status dnat accept; iifname eth0 ct state new drop; }
		chain input { type filter hook input priority 0; iifname eth0 drop; }
	}`)
	return site
}

// EnableIPv6 gives the site's later hosts private IPv6 addresses, which the router masquerades, and returns s.
// The internet must have IPv6.
func (s *Site) EnableIPv6() *Site {
	s.t.Helper()
	s.internet.EnableIPv6(s.Router)
	s.setPrefix6(netip.MustParsePrefix("fd77:78::/64"))
	s.Router.Exec("sysctl", "-w", "net.ipv6.conf.all.forwarding=1")
	s.nft(`table ip6 router {
		chain postrouting { type nat hook postrouting priority srcnat; oifname eth0 masquerade fully-random; }
		chain forward { type filter hook forward priority 0; iifname eth0 ct state new drop; }
	}`)
	return s
}

// Forward forwards a port of the router to a host.
func (s *Site) Forward(protocol string, port int, to *Host, toPort int) {
	s.t.Helper()
	s.nft(fmt.Sprintf("add rule ip router prerouting iifname eth0 %s dport %d dnat to %s:%d", protocol, port, to.Addr, toPort))
}

// Reconnect gives the router another public address, which ends all of its translations.
func (s *Site) Reconnect() {
	s.t.Helper()
	s.internet.Move(s.Router)
	s.ip("route", "replace", "default", "via", s.internet.Addr().String())
}

// Capture looks for text in all packets on the switch's ports. The result ends the capture, and
// returns the number of bytes and of packets with the text.
func (s *Switch) Capture(text string) (stop func() (bytes, matches int)) {
	s.t.Helper()
	const allProtocols = unix.ETH_P_ALL << 8 // in network byte order
	var socket int
	err := inNetwork(s.ns, func() (err error) {
		if socket, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, allProtocols); err != nil {
			return err
		}
		return errors.Join(
			unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 64<<20),
			unix.SetsockoptTimeval(socket, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 50_000}))
	})
	if err != nil {
		s.t.Fatalf("capture packets: %v", err)
	}
	var stopping atomic.Bool
	var reading sync.WaitGroup
	var size, matches int
	reading.Go(func() {
		defer unix.Close(socket)
		for packet, flags := make([]byte, 1<<17), 0; ; {
			if stopping.Load() {
				flags = unix.MSG_DONTWAIT // reads what is queued
			}
			n, _, err := unix.Recvfrom(socket, packet, flags)
			if err != nil && flags != 0 {
				return
			}
			if size += max(n, 0); err == nil && bytes.Contains(packet[:n], []byte(text)) {
				matches++
			}
		}
	})
	stop = func() (int, int) {
		stopping.Store(true)
		reading.Wait()
		return size, matches
	}
	s.t.Cleanup(func() { stop() })
	return stop
}
