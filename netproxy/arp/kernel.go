package arp

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
)

// This file adds floating addresses (virtual IPs that move between nodes) to the host's interfaces. An
// address's lease is its lifetime in the kernel, which removes the address unless it is renewed.

// loopback is always the first interface of its network namespace.
var loopback = &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1, Name: "lo"}}

// listAddresses returns the addresses of all interfaces. It repeats a dump that a concurrent change has interrupted.
func listAddresses(families []clusternet.Family) (all []netlink.Addr, err error) {
	for _, f := range families {
		var some []netlink.Addr
		for range 5 {
			some, err = netlink.AddrList(nil, protocols[f].netlinkFamily)
			if !errors.Is(err, netlink.ErrDumpInterrupted) {
				break
			}
		}
		if err != nil {
			return nil, fmt.Errorf("list addresses: %w", err)
		}
		all = append(all, some...)
	}
	return all, nil
}

func prefixOf(a netlink.Addr) netip.Prefix {
	ip, _ := netip.AddrFromSlice(a.IP)
	bits, _ := a.Mask.Size()
	return netip.PrefixFrom(ip.Unmap(), bits)
}

// placement is a floating address on an interface. An IPv4 address is on lo. The kernel answers
// a neighbor solicitation only for the interface that receives it, so an IPv6 address is on the Ethernet interface.
type placement struct {
	address netip.Addr
	link    int // the interface's index
}

// kernelAddress returns an address that the kernel never selects as a source: one of IPv4 has the scope
// host, and one of IPv6 is deprecated. The latter skips duplicate address detection, which would delay
// a takeover, and fail while the previous holder lingers. With leaseSeconds 0, the address does not expire.
func (p placement) kernelAddress(leaseSeconds int) *netlink.Addr {
	bits := p.address.BitLen()
	a := &netlink.Addr{IPNet: &net.IPNet{IP: p.address.AsSlice(), Mask: net.CIDRMask(bits, bits)}, LinkIndex: p.link, ValidLft: leaseSeconds}
	if p.address.Is4() {
		a.Label = floating.InterfaceLabel
		a.Scope = unix.RT_SCOPE_HOST
		a.PreferedLft = leaseSeconds
		return a
	}
	a.Flags = floating.KernelFlags6
	if leaseSeconds == 0 {
		a.ValidLft = math.MaxInt32 // netlink sends the preferred lifetime of zero only with a valid lifetime
	}
	return a
}

// placements returns the floating addresses that the kernel has, with their interfaces.
func (h *Host) placements() (found []placement, _ error) {
	all, err := listAddresses(h.families)
	for _, a := range all {
		p := prefixOf(a)
		isFloatingIPv4 := a.LinkIndex == loopback.Index && a.Label == floating.InterfaceLabel
		if isFloatingIPv4 || floating.IsKernelAddress6(p.Bits(), a.Flags) {
			found = append(found, placement{p.Addr(), a.LinkIndex})
		}
	}
	return found, err
}

// Held returns the floating addresses that the kernel has.
func (h *Host) Held(context.Context) (held []netip.Addr, _ error) {
	all, err := h.placements()
	for _, p := range all {
		held = append(held, p.address)
	}
	return held, err
}

// Hold makes the kernel answer for exactly these floating addresses, and renews their leases.
func (h *Host) Hold(_ context.Context, grants []floating.Grant) error {
	stale, err := h.placements() // the granted addresses are taken off this list below
	errs := []error{err}
	var links attachments
	if slices.ContainsFunc(grants, func(g floating.Grant) bool { return g.Address.Is6() }) {
		links, err = listAttachments(clusternet.IPv6)
		errs = append(errs, err)
	}
	for _, g := range grants {
		p, err := h.placementFor(links, g.Address)
		if err == nil {
			err = netlink.AddrReplace(nil, p.kernelAddress(g.LeaseSeconds))
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("add the address %s: %w", g.Address, err))
		}
		// Remove a granted address from another interface only if it was added to the right one.
		stale = slices.DeleteFunc(stale, func(s placement) bool { return s.address == g.Address && (s == p || err != nil) })
	}
	for _, p := range stale {
		if err := netlink.AddrDel(nil, p.kernelAddress(0)); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
			errs = append(errs, fmt.Errorf("remove the address %s: %w", p.address, err))
		}
	}
	return errors.Join(errs...)
}

func (h *Host) placementFor(links attachments, a netip.Addr) (placement, error) {
	if a.Is4() {
		return placement{a, loopback.Index}, nil
	}
	at, err := h.attachmentFor(links, a)
	isHostAddress := slices.ContainsFunc(links, func(at attachment) bool { return at.prefix.Addr() == a })
	if isHostAddress { // replacing it would deprecate it, and later remove it
		err = errors.New("it is this host's own address: take it out of --address-pool")
	}
	return placement{a, at.Index}, err
}

// Renew renews the leases of the granted addresses that the kernel has. It adds and removes none.
func (h *Host) Renew(_ context.Context, grants []floating.Grant) error {
	held, err := h.placements()
	for _, p := range held {
		if i := slices.IndexFunc(grants, func(g floating.Grant) bool { return g.Address == p.address }); i >= 0 {
			err = errors.Join(err, netlink.AddrReplace(nil, p.kernelAddress(grants[i].LeaseSeconds)))
		}
	}
	return err
}

// Remove removes all floating addresses from the kernel.
func Remove(ctx context.Context) error {
	host := NewDualStack(netip.Addr{}, netip.Addr{}) // the node's addresses are not needed for removal
	return host.Hold(ctx, nil)
}
