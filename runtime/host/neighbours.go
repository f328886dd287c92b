package host

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
)

// DefaultGateways returns the next hops of the host's default routes.
func DefaultGateways() (gateways []netip.Addr, _ error) {
	for _, family := range []int{netlink.FAMILY_V4, netlink.FAMILY_V6} {
		routes, err := netlink.RouteListFiltered(family, &netlink.Route{Dst: nil}, netlink.RT_FILTER_DST)
		if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
			return nil, fmt.Errorf("list the default routes: %w", err)
		}
		for _, route := range routes {
			for _, hop := range append(route.MultiPath, &netlink.NexthopInfo{Gw: route.Gw}) {
				if addr, ok := netip.AddrFromSlice(hop.Gw); ok {
					gateways = append(gateways, addr.Unmap())
				}
			}
		}
	}
	return gateways, nil
}

// Neighbours returns the IP addresses in the host's ARP and NDP caches, by MAC address.
func Neighbours() (map[string][]netip.Addr, error) {
	entries, err := netlink.NeighList(0, netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, fmt.Errorf("list the neighbours: %w", err)
	}
	byMAC := map[string][]netip.Addr{}
	for _, e := range entries {
		mac := e.HardwareAddr.String()
		if addr, ok := netip.AddrFromSlice(e.IP); ok && mac != "" {
			byMAC[mac] = append(byMAC[mac], addr.Unmap())
		}
	}
	return byMAC, nil
}
