package arp

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
)

// attachment is an Ethernet interface with one of its addresses.
type attachment struct {
	net.Interface
	prefix netip.Prefix
}

type attachments []attachment

// listAttachments returns the attachments of the interfaces that are up and use ARP, longest prefix first.
func listAttachments(families ...clusternet.Family) (all attachments, err error) {
	addresses, err := listAddresses(families)
	if err != nil {
		return nil, err
	}
	for _, a := range addresses {
		unusableIPv6 := a.IP.To4() == nil && !isOwnIPv6(a)
		if a.LinkIndex == loopback.Index || unusableIPv6 {
			continue
		}
		link, err := netlink.LinkByIndex(a.LinkIndex)
		if errors.As(err, new(netlink.LinkNotFoundError)) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("read interface %d: %w", a.LinkIndex, err)
		}
		l := link.Attrs()
		isUp := l.Flags&net.FlagUp != 0
		usesARP := l.RawFlags&unix.IFF_NOARP == 0
		isEthernet := len(l.HardwareAddr) == len(broadcast) // its address is as long as a MAC address
		if isUp && usesARP && isEthernet {
			i := net.Interface{Index: l.Index, Name: l.Name, HardwareAddr: l.HardwareAddr}
			if l.RawFlags&unix.IFF_RUNNING != 0 {
				i.Flags = net.FlagRunning
			}
			all = append(all, attachment{i, subnetOf(link, prefixOf(a))})
		}
	}
	slices.SortStableFunc(all, func(a, b attachment) int { return b.prefix.Bits() - a.prefix.Bits() })
	return all, nil
}

// isOwnIPv6 reports whether the host can send from an IPv6 address. That excludes floating addresses
// (virtual IPs that move between nodes), which are added with the flag "deprecated".
func isOwnIPv6(a netlink.Addr) bool {
	return a.IP.IsGlobalUnicast() && a.Flags&(unix.IFA_F_DEPRECATED|unix.IFA_F_TENTATIVE) == 0
}

// subnetOf returns an address with the length of its subnet. DHCPv6 assigns a /128, and leaves the
// subnet to a route that a router advertises.
func subnetOf(link netlink.Link, own netip.Prefix) netip.Prefix {
	if own.Bits() < 128 {
		return own
	}
	routes, _ := netlink.RouteList(link, netlink.FAMILY_V6) // without them, the subnet is unknown
	for _, r := range routes {
		if r.Gw == nil && r.Dst != nil && r.Dst.Contains(own.Addr().AsSlice()) {
			if bits, _ := r.Dst.Mask.Size(); bits > 0 && bits < own.Bits() {
				return netip.PrefixFrom(own.Addr(), bits)
			}
		}
	}
	return own
}

func familiesOf(addresses []netip.Addr) (families []clusternet.Family) {
	for _, a := range addresses {
		if f := clusternet.FamilyOf(a); !slices.Contains(families, f) {
			families = append(families, f)
		}
	}
	return families
}

// containing returns the attachment whose subnet contains a.
func (all attachments) containing(a netip.Addr) (attachment, bool) {
	if i := slices.IndexFunc(all, func(at attachment) bool { return at.prefix.Contains(a) }); i >= 0 {
		return all[i], true
	}
	return attachment{}, false
}

func (at attachment) hasCarrier() bool { return at.Flags&net.FlagRunning != 0 }

// check returns why the kernel would not answer on this interface for a floating address.
func (at attachment) check() error {
	if !at.hasCarrier() {
		return fmt.Errorf("interface %s has no carrier", at.Name)
	}
	if at.prefix.Addr().Is6() {
		return nil
	}
	for _, name := range []string{"all", at.Name} {
		value, err := os.ReadFile("/proc/sys/net/ipv4/conf/" + name + "/arp_ignore")
		if v := strings.TrimSpace(string(value)); err == nil && v != "0" {
			return fmt.Errorf("the sysctl net.ipv4.conf.%s.arp_ignore is %s, so the kernel does not answer ARP for floating addresses: set it to 0", name, v)
		}
	}
	return nil
}

// OutsideSubnets returns the first address of the pool that is in none of this host's subnets.
func OutsideSubnets(pool floating.Pool) (netip.Addr, error) {
	addresses := slices.Collect(pool.All())
	all, err := listAttachments(familiesOf(addresses)...)
	if err != nil {
		return netip.Addr{}, err
	}
	for _, a := range addresses {
		if _, ok := all.containing(a); !ok {
			return a, nil
		}
	}
	return netip.Addr{}, nil
}
