//go:build integration

package nft_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/addrtest"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/podlink"
	"github.com/troupe-sh/troupe/netproxy/policyset"
	"github.com/troupe-sh/troupe/runtime/container"
)

// The source check drops what a pod sends from an address that is not its own, unless the pod is exempt, as a VPN
// router must be. stranger, guarded and friend are the pods .2, .3 and .4 of a pluginLab (filterlinks_test.go). Each
// test sends a legitimate packet last: a forged packet that has not arrived before it was dropped. await returns the
// texts that arrive before the given one. newPluginLab(t, true) puts the pods on a bridge, and false routes them.

// exempt exempts exactly the pods with these indexes from the source check.
func (l *lab) exempt(pods ...string) {
	inNamespace(l.t, l.host, func() {
		link := func(index string) string { return container.LinkPrefix + index }
		if err := (podlink.Exemptions{Link: link}).Exempt(l.t.Context(), pods); err != nil {
			l.t.Error(err)
		}
	})
}

// The sender has index 0. If it is exempt, both forged datagrams arrive, whether rp_filter is off (0), strict (1) or
// loose (2).
func TestOnlyAnExemptPodSendsFromOtherAddresses(t *testing.T) {
	const sender, receiver = "10.64.0.2", "10.64.0.3"
	for _, f := range []addrtest.Family{addrtest.IPv4, addrtest.IPv6} {
		base := newLabOf(t, f, sender, receiver)
		l := &pluginLab{base, map[int]netns.NsHandle{stranger: base.pods[sender]}, map[int]net.PacketConn{}}
		var err error
		if inNamespace(t, l.pods[receiver], func() { l.sockets[guarded], err = net.ListenPacket("udp", ":80") }); err != nil {
			t.Fatal(err)
		}
		defer l.sockets[guarded].Close()
		address := func(ip string) string { return f.Addr(netip.MustParseAddr(ip)).String() }
		for _, step := range []struct {
			rpFilter int // for all links
			exempt   []string
		}{{0, []string{"0"}}, {0, nil}, {1, []string{"0"}}, {1, nil}, {2, []string{"0"}}, {2, nil}} {
			l.sh(l.host, "echo %d >/proc/sys/net/ipv4/conf/all/rp_filter", step.rpFilter)
			l.exempt(step.exempt...)
			for _, source := range []string{otherPod, outsideIP, sender} {
				l.send(datagram{from: stranger, source: address(source), destination: address(receiver)}, source)
			}
			if forged, want := l.await(guarded, sender), 2*len(step.exempt); len(forged) != want {
				t.Errorf("%v, %+v: got the forged sources %v, want %d", f.Family(), step, forged, want)
			}
		}
	}
}

// bind writes the source check for the stranger, without any policy.
func (l *pluginLab) bind(exempt bool) policyset.Link {
	link, err := l.inspect(stranger, true)
	if err == nil {
		link.Exempt = exempt
		err = nft.NewLinks(int(l.host)).Bind(l.t.Context(), []policyset.Link{link})
	}
	if err != nil {
		l.t.Fatal(err)
	}
	return link
}

func TestAPodOnARoutedPluginLinkSendsOnlyFromItsOwnAddresses(t *testing.T) {
	l := newPluginLab(t, false)
	for _, exempt := range []bool{false, true} {
		l.bind(exempt)
		for _, prefix := range []string{"10.64.0.", "fd64::"} {
			for _, source := range []int{friend, stranger} {
				l.send(datagram{from: stranger, source: fmt.Sprint(prefix, source), destination: fmt.Sprint(prefix, guarded)}, fmt.Sprint(source))
			}
			if passed := len(l.await(guarded, fmt.Sprint(stranger))) > 0; passed != exempt {
				t.Errorf("a forged source in %s: passed is %t, want %t", prefix, passed, exempt)
			}
		}
	}
}

// rawSocket sends and receives the Ethernet frames of a pod.
func (l *pluginLab) rawSocket(n int) (socket *os.File) {
	var err error
	inNamespace(l.t, l.ns[n], func() {
		var eth0 *net.Interface
		if eth0, err = net.InterfaceByName("eth0"); err != nil {
			return
		}
		var fd int
		if fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0); err != nil {
			return
		}
		socket = os.NewFile(uintptr(fd), "eth0")
		l.t.Cleanup(func() { socket.Close() })
		err = unix.Bind(fd, &unix.SockaddrLinklayer{Ifindex: eth0.Index, Protocol: binary.NativeEndian.Uint16([]byte{0, unix.ETH_P_ALL})})
	})
	if err != nil {
		l.t.Fatal(err)
	}
	return socket
}

// The sender has 10.64.0.2 and fd64::2, and the gateway ends in 1. The UDP ports 68 and 67 are those of DHCP clients
// and servers; the other ports are arbitrary.
func TestAPodOnABridgeSendsOnlyFromItsOwnAddresses(t *testing.T) {
	l := newPluginLab(t, true)
	link, ip := l.bind(true), netip.MustParseAddr
	own, other := link.MAC[:], []byte{2, 0, 0, 0, 0, 9}
	const marker = "a tested" // ends each frame
	frame := func(mac []byte, protocol uint16, payload ...[]byte) []byte {
		return slices.Concat(bytes.Repeat([]byte{0xff}, 6), mac, binary.BigEndian.AppendUint16(nil, protocol), slices.Concat(payload...))
	}
	udp := func(source string, from, to byte) []byte {
		return udpPacket(ip(source), ip("255.255.255.255"), from, to, marker)
	}
	arp := func(mac []byte, sender string) []byte {
		return frame(own, unix.ETH_P_ARP, []byte{0, 1, 8, 0, 6, 4, 0, 1}, mac, ip(sender).AsSlice(), make([]byte, 6), ip("10.64.0.99").AsSlice(), []byte(marker))
	}
	icmpv6 := func(kind byte, source, target string) []byte {
		header := []byte{0x60, 0, 0, 0, 0, byte(24 + len(marker)), unix.IPPROTO_ICMPV6, 255}
		return frame(own, unix.ETH_P_IPV6, header, ip(source).AsSlice(), ip("ff02::1").AsSlice(), []byte{kind, 7: 0}, ip(target).AsSlice(), []byte(marker))
	}
	const echo, routerAdvertisement, solicitation, advertisement, redirect = 128, 134, 135, 136, 137
	linkLocal := link.LinkLocal.String()
	cases := []struct {
		name    string
		frame   []byte
		allowed bool
	}{
		{"IPv4", frame(own, unix.ETH_P_IP, udp("10.64.0.2", 99, 81)), true},
		{"another MAC address", frame(other, unix.ETH_P_IP, udp("10.64.0.2", 99, 81)), false},
		{"another IPv4 address", frame(own, unix.ETH_P_IP, udp("10.64.0.3", 99, 81)), false},
		{"a VLAN tag", frame(own, unix.ETH_P_8021Q, []byte{0, 0, 8, 0}, udp("10.64.0.3", 99, 81)), false},
		{"a DHCP request", frame(own, unix.ETH_P_IP, udp("0.0.0.0", 68, 67)), true},
		{"a DHCP request for another pod", frame(own, unix.ETH_P_IP, udp("10.64.0.3", 68, 67)), false},
		{"other UDP without an address", frame(own, unix.ETH_P_IP, udp("0.0.0.0", 67, 68)), false},
		{"ARP", arp(own, "10.64.0.2"), true},
		{"an ARP probe", arp(own, "0.0.0.0"), true},
		{"ARP as the gateway", arp(own, "10.64.0.1"), false},
		{"ARP with another MAC address", arp(other, "10.64.0.2"), false},
		{"IPv6", icmpv6(echo, "fd64::2", "::"), true},
		{"another IPv6 address", icmpv6(echo, "fd64::3", "::"), false},
		{"a solicitation", icmpv6(solicitation, linkLocal, "fd64::3"), true},
		{"a solicitation as another pod", icmpv6(solicitation, "fe80::3", "fd64::4"), false},
		{"duplicate address detection", icmpv6(solicitation, "::", linkLocal), true},
		{"duplicate address detection for another pod", icmpv6(solicitation, "::", "fd64::3"), false},
		{"an advertisement", icmpv6(advertisement, linkLocal, "fd64::2"), true},
		{"an advertisement of the gateway", icmpv6(advertisement, "fd64::2", "fd64::1"), false},
		{"a router advertisement", icmpv6(routerAdvertisement, linkLocal, "::"), false},
		{"a redirect", icmpv6(redirect, linkLocal, linkLocal), false},
	}
	sender, receiver, last := l.rawSocket(stranger), l.rawSocket(friend), frame(own, unix.ETH_P_IP, udp("10.64.0.2", 99, 82))
	passes := func(tested []byte) (passed bool) {
		for _, f := range [][]byte{tested, last} {
			if _, err := sender.Write(f); err != nil {
				t.Fatal(err)
			}
		}
		_ = receiver.SetDeadline(time.Now().Add(testTimeout))
		for buffer := make([]byte, 2000); ; {
			size, err := receiver.Read(buffer)
			if err != nil {
				t.Fatal(err)
			}
			if bytes.Equal(buffer[:size], last) {
				return passed
			}
			passed = passed || bytes.HasSuffix(buffer[:size], []byte(marker))
		}
	}
	for _, exempt := range []bool{true, false} {
		l.bind(exempt)
		for _, c := range cases {
			if got, want := passes(c.frame), c.allowed || exempt; got != want {
				t.Errorf("%s, exempt %t: passed is %t, want %t", c.name, exempt, got, want)
			}
		}
	}
}
