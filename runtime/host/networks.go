package host

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
)

const (
	// The protocols of the routes that runtime/sandbox and netproxy/route create.
	sandboxProtocol, podRouteProtocol = 116, 117
	// tunnelPrefix starts the name of the pod network's VXLAN interface.
	tunnelPrefix = "troupe."
	// shortestNetwork is the prefix length of 10.0.0.0/8. A route with a shorter prefix stands
	// for a default route, as the 0.0.0.0/1 and 128.0.0.0/1 of VPN clients do.
	shortestNetwork = 8
)

// Network is a network that the host uses: the subnet of one of its addresses, or the
// destination of one of its routes.
type Network struct {
	Prefix    netip.Prefix // of an address, it keeps the host bits
	Interface string       // empty for a route with several next hops
	Routed    bool         // a route's destination
	// Uplink marks an address on a physical interface, or on one with a default route, which no CNI
	// plugin has created. Only [Networks] looks at the routes.
	Uplink bool
}

func (n Network) String() string {
	text := "address " + n.Prefix.String()
	if n.Routed {
		text = "route to " + n.Prefix.String()
	}
	if n.Interface != "" {
		text += " on " + n.Interface
	}
	return text
}

// Addresses returns the host's IPv4 addresses, except loopback, link-local and Troupe's own ones.
func Addresses() ([]Network, error) { return addresses(netlink.FAMILY_V4) }

func addresses(family int) ([]Network, error) {
	addrs, err := netlink.AddrList(nil, family)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	var all []Network
	for _, a := range addrs {
		p := prefixOf(a.IPNet)
		if !p.Addr().IsGlobalUnicast() || isOwnInterface(a.Label) {
			continue
		}
		// The label may be an alias. Listing all interfaces would include one for each pod.
		link, err := netlink.LinkByIndex(a.LinkIndex)
		if errors.As(err, new(netlink.LinkNotFoundError)) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("get the interface of address %s: %w", p, err)
		}
		if name := link.Attrs().Name; !isOwnInterface(name) {
			all = append(all, Network{Prefix: p, Interface: name, Uplink: link.Type() == "device"})
		}
	}
	return all, nil
}

// Networks returns [Addresses] and then the routes of all routing tables, because VPN clients
// use tables of their own. It omits default routes and Troupe's routes.
func Networks() ([]Network, error) { return networks(netlink.FAMILY_V4) }

// Networks6 is [Networks] for IPv6.
func Networks6() ([]Network, error) { return networks(netlink.FAMILY_V6) }

func networks(family int) ([]Network, error) {
	names, err := interfaceNames()
	if err != nil {
		return nil, err
	}
	subnets, err := addresses(family)
	if err != nil {
		return nil, err
	}
	var routed []Network
	err = netlink.RouteListFilteredIter(family, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE, func(r netlink.Route) bool {
		destination, name := prefixOf(r.Dst), names[r.LinkIndex]
		for i, a := range subnets {
			hasDefaultRoute := destination.Bits() <= 0 && a.Interface == name
			subnets[i].Uplink = a.Uplink || hasDefaultRoute
		}
		isOwn := r.Protocol == sandboxProtocol || r.Protocol == podRouteProtocol || isOwnInterface(name)
		isDefault := destination.Bits() < shortestNetwork
		if r.Type != unix.RTN_UNICAST || isOwn || isDefault {
			return true // skips this route and continues
		}
		if !slices.ContainsFunc(subnets, func(a Network) bool { return a.Prefix.Masked() == destination }) {
			routed = append(routed, Network{Prefix: destination, Interface: name, Routed: true})
		}
		return true
	})
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) { // pods' routes change all the time
		return nil, fmt.Errorf("list routes: %w", err)
	}
	return append(subnets, routed...), nil
}

func interfaceNames() (map[int]string, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	names := make(map[int]string, len(interfaces))
	for _, i := range interfaces {
		names[i.Index] = i.Name
	}
	return names, nil
}

// isOwnInterface reports whether the agent puts its addresses or routes on the interface.
func isOwnInterface(name string) bool {
	return name == "lo" || strings.HasPrefix(name, container.LinkPrefix) || strings.HasPrefix(name, tunnelPrefix)
}

// prefixOf converts n. The result is invalid, with -1 bits, if n is nil.
func prefixOf(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.Prefix{}
	}
	addr, _ := netip.AddrFromSlice(n.IP)
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(addr.Unmap(), bits)
}

// SourceFor returns the address from which the host sends to addr; it is invalid without a route.
func SourceFor(addr netip.Addr) netip.Addr {
	routes, err := netlink.RouteGet(addr.AsSlice())
	if err != nil || len(routes) == 0 {
		return netip.Addr{}
	}
	source, _ := netip.AddrFromSlice(routes[0].Src)
	return source.Unmap()
}
