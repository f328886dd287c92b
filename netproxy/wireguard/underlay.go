package wireguard

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// overhead is what WireGuard adds to a packet over IPv6. An endpoint can change to that family at any time.
const overhead = 40 + 8 + 32

// Underlay returns the addresses at which other nodes may reach this host, and the MTU inside the
// tunnel. They are own, the others of its interface, and the public ones of all interfaces.
func Underlay(own netip.Addr) (networks []netip.Prefix, mtu int, err error) {
	addrs, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, 0, fmt.Errorf("list addresses: %w", err)
	}
	first := slices.IndexFunc(addrs, func(a netlink.Addr) bool { return prefixOf(a.IPNet).Addr() == own })
	if first < 0 {
		return nil, 0, fmt.Errorf("the host does not have its address %v", own)
	}
	link, err := netlink.LinkByIndex(addrs[first].LinkIndex)
	if err != nil {
		return nil, 0, fmt.Errorf("read the interface of %v: %w", own, err)
	}
	const loopback = 1 // the index of the interface, which has the floating addresses
	const unusable = unix.IFA_F_TEMPORARY | unix.IFA_F_DEPRECATED | unix.IFA_F_TENTATIVE | unix.IFA_F_DADFAILED
	for _, a := range addrs {
		p, sameLink := prefixOf(a.IPNet), a.LinkIndex == link.Attrs().Index
		if p.Addr() == own || a.Flags&unusable != 0 || a.LinkIndex == loopback {
			continue
		}
		onOwnLink := sameLink && p.Addr().IsGlobalUnicast()
		if onOwnLink || mesh.IsPublic(p.Addr()) && !isOnTunnel(a) {
			networks = append(networks, p)
		}
	}
	slices.SortFunc(networks, netip.Prefix.Compare)
	networks = slices.Insert(networks, 0, prefixOf(addrs[first].IPNet))
	return networks[:min(len(networks), mesh.MaxAddresses)], min(max(link.Attrs().MTU-overhead, mesh.MinMTU), mesh.MaxMTU), nil
}

// isOnTunnel reports whether a is on the mesh's interface or on the VXLAN link. Such an address of a
// public pod range must not become an endpoint.
func isOnTunnel(a netlink.Addr) bool {
	link, err := netlink.LinkByIndex(a.LinkIndex) // IPv6 addresses have no labels
	return err != nil || strings.HasPrefix(link.Attrs().Name, pathset.TunnelPrefix)
}
