package sandbox

import (
	"errors"
	"fmt"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Teardown removes what Configure and RunSandbox created in the host's network: links, addresses,
// rules and routes. It needs no Store, so it works after the agent has exited.
func Teardown() error {
	links, err := netlink.LinkList()
	if err != nil {
		return err
	}
	for _, l := range links {
		name := l.Attrs().Name
		if l.Type() == "veth" && (strings.HasPrefix(name, container.LinkPrefix) || name == ipv6Link) {
			if err := netlink.LinkDel(l); err != nil && !errors.Is(err, unix.ENODEV) {
				return fmt.Errorf("remove link %s: %w", name, err)
			}
		}
		if name != "lo" {
			continue
		}
		addrs, err := netlink.AddrList(l, netlink.FAMILY_V4)
		if err != nil {
			return err
		}
		for _, a := range addrs {
			if a.Label == addressLabel {
				if err := netlink.AddrDel(l, &a); err != nil {
					return fmt.Errorf("remove address %v from lo: %w", a.IPNet, err)
				}
			}
		}
	}
	return errors.Join(removeRoutes(netlink.FAMILY_V4), removeRoutes(netlink.FAMILY_V6))
}

func removeRoutes(family int) error {
	rules, err := netlink.RuleList(family)
	if family == netlink.FAMILY_V6 && (errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.EOPNOTSUPP)) {
		err = nil // the kernel has no IPv6, or no policy routing for it
	}
	if err != nil {
		return err
	}
	for _, r := range rules {
		if !isOwnRule(r) {
			continue
		}
		if err := netlink.RuleDel(&r); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("remove rule for %v: %w", r.Dst, err)
		}
	}
	// List all tables, because Service routes have their own.
	routes, err := netlink.RouteListFiltered(family, &netlink.Route{Protocol: routeProtocol}, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TABLE)
	if err != nil {
		return err
	}
	for _, r := range routes {
		if err := netlink.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("remove route to %v: %w", r.Dst, err)
		}
	}
	return nil
}
