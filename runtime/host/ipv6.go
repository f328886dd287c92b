package host

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// unstableFlags are the flags of an IPv6 address that cannot be the node's. They also exclude floating addresses,
// which move between nodes and are marked as deprecated.
const unstableFlags = unix.IFA_F_TEMPORARY | unix.IFA_F_DEPRECATED | unix.IFA_F_TENTATIVE | unix.IFA_F_DADFAILED

// address6 returns the IPv6 address of a node with the address ipv4; it is invalid if there is none.
func (h *Host) address6(ipv4 netip.Addr) (netip.Addr, error) {
	if !h.DualStack {
		return netip.Addr{}, nil
	}
	if h.Advertise6.IsValid() {
		return h.Advertise6, nil
	}
	private, err := h.Behind() // behind NAT, only the private address is on an interface
	if err != nil {
		return netip.Addr{}, err
	}
	var last netip.Addr
	if f := h.lastFacts.Load(); f != nil {
		last = f.Addr6
	}
	addrs, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if errors.Is(err, netlink.ErrDumpInterrupted) && last.IsValid() { // an incomplete list may lack the current address
		return last, nil
	}
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return netip.Addr{}, fmt.Errorf("list addresses: %w", err)
	}
	return selectIPv6(addrs, cmp.Or(private, ipv4), last), nil
}

// selectIPv6 selects a stable global address on the interface that has ipv4. It keeps last for as long as
// it can. Otherwise it prefers a static address, and then the lowest, which puts public before unique
// local ones: the nodes of one network thus select the same subnet.
func selectIPv6(addrs []netlink.Addr, ipv4, last netip.Addr) netip.Addr {
	at := slices.IndexFunc(addrs, func(a netlink.Addr) bool { return prefixOf(a.IPNet).Addr() == ipv4 })
	if at < 0 {
		return netip.Addr{}
	}
	var static, dynamic []netip.Addr
	for _, a := range addrs {
		addr := prefixOf(a.IPNet).Addr()
		stableGlobal := addr.Is6() && addr.IsGlobalUnicast() && a.Flags&unstableFlags == 0
		switch {
		case a.LinkIndex != addrs[at].LinkIndex || !stableGlobal:
		case addr == last:
			return addr
		case a.Flags&unix.IFA_F_PERMANENT != 0:
			static = append(static, addr)
		default:
			dynamic = append(dynamic, addr)
		}
	}
	for _, candidates := range [][]netip.Addr{static, dynamic} {
		if len(candidates) > 0 {
			return slices.MinFunc(candidates, netip.Addr.Compare)
		}
	}
	return netip.Addr{}
}
