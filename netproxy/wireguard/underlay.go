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
const overhead = 40 + 8 + 32 // IPv6, UDP and WireGuard

// Underlay returns the addresses at which other nodes may reach this host, and the MTU inside the
// tunnel. The addresses are nodeIP, the other addresses of its interface, and all public addresses.
func Underlay(nodeIP netip.Addr) (networks []netip.Prefix, mtu int, err error) {
	addrs, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, 0, fmt.Errorf("list addresses: %w", err)
	}
	nodeIPIndex := slices.IndexFunc(addrs, func(a netlink.Addr) bool { return prefixOf(a.IPNet).Addr() == nodeIP })
	if nodeIPIndex < 0 {
		return nil, 0, fmt.Errorf("the host does not have its address %v", nodeIP)
	}
	link, err := netlink.LinkByIndex(addrs[nodeIPIndex].LinkIndex)
	if err != nil {
		return nil, 0, fmt.Errorf("read the interface of %v: %w", nodeIP, err)
	}
	const loopback = 1 // the index of lo, which has the virtual IPs that move between nodes
	const unusable = unix.IFA_F_TEMPORARY | unix.IFA_F_DEPRECATED | unix.IFA_F_TENTATIVE | unix.IFA_F_DADFAILED
	for _, a := range addrs {
		p := prefixOf(a.IPNet)
		sameLink := a.LinkIndex == link.Attrs().Index
		if p.Addr() == nodeIP || a.Flags&unusable != 0 || a.LinkIndex == loopback {
			continue
		}
		onOwnLink := sameLink && p.Addr().IsGlobalUnicast()
		if onOwnLink || mesh.IsPublic(p.Addr()) && !isOnTunnel(a) {
			networks = append(networks, p)
		}
	}
	slices.SortFunc(networks, netip.Prefix.Compare)
	networks = slices.Insert(networks, 0, prefixOf(addrs[nodeIPIndex].IPNet))
	mtu = min(max(link.Attrs().MTU-overhead, mesh.MinMTU), mesh.MaxMTU)
	return networks[:min(len(networks), mesh.MaxAddresses)], mtu, nil
}

// isOnTunnel reports whether a is on the mesh's interface or on the VXLAN link. Such an address of a
// public pod range must not become an endpoint.
func isOnTunnel(a netlink.Addr) bool {
	link, err := netlink.LinkByIndex(a.LinkIndex) // a.Label would name the link, but only for IPv4
	return err != nil || strings.HasPrefix(link.Attrs().Name, pathset.TunnelPrefix)
}
