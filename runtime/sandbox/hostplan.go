package sandbox

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
)

const (
	// routeProtocol marks the routes and routing rules that this package owns.
	routeProtocol = 116
	// serviceTable has the host's own route to Services. Its rule precedes that of the table main.
	serviceTable = 116
	// unreachableMetric lets every other route to the same prefix win.
	unreachableMetric = 1 << 16
	// addressLabel marks this package's addresses on lo.
	addressLabel = "lo:troupe"

	// ipv6Link does for IPv6 what lo does for IPv4. The kernel rejects packets on IPv6 routes through lo,
	// and IPv6 addresses have no labels. It is a veth pair, because not every kernel has dummy links.
	ipv6Link = "troupe.host"
	ipv6Peer = "troupe.peer"
)

// hostPlan lists the addresses and routes that the host needs for the pod network in one IP family. A zero field means
// that the address or route is not needed.
type hostPlan struct {
	family   clusternet.Family
	hostAddr netip.Addr   // the host's address in the pod network
	dns      netip.Addr   // of the cluster DNS
	pods     netip.Prefix // unreachable, except where a pod or another node has a route
	services netip.Prefix // routed for the host, and otherwise unreachable
}

func (p hostPlan) addresses() (all []*netlink.Addr) {
	if p.hostAddr.IsValid() {
		own := singleAddress(p.hostAddr)
		own.Label = clusternet.Select(p.family, addressLabel, "")
		all = append(all, own)
	}
	if p.dns.IsValid() { // with the scope host, it is never the source of an outgoing packet
		all = append(all, &netlink.Addr{IPNet: singleIPNet(p.dns), Label: addressLabel, Scope: unix.RT_SCOPE_HOST})
	}
	return all
}

func (p hostPlan) unreachable() []netip.Prefix {
	return slices.DeleteFunc([]netip.Prefix{p.pods, p.services}, func(to netip.Prefix) bool { return !to.IsValid() })
}

func (p hostPlan) linkName() string { return clusternet.Select(p.family, "lo", ipv6Link) }

// applied reports whether the host has everything in the plan.
func (s *Store) applied(p hostPlan) (bool, error) {
	family := netlinkFamily(p.family)
	if on, err := sysctl(forwardingKey(p.family)); err != nil || on != "1" {
		return false, err
	}
	link, err := s.host.LinkByName(p.linkName())
	if isLinkNotFound(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	addrs, err := s.host.AddrList(link, family)
	if err != nil {
		return false, err
	}
	for _, a := range p.addresses() {
		if !slices.ContainsFunc(addrs, func(is netlink.Addr) bool { return is.IP.Equal(a.IP) }) {
			return false, nil
		}
	}
	if missing, stale, err := s.ruleChanges(p); err != nil || len(missing)+len(stale) > 0 {
		return false, err
	}
	// Filtering by an unset table lists all tables, and not only main.
	routes, err := s.host.RouteListFiltered(family, &netlink.Route{Protocol: routeProtocol}, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TABLE)
	if err != nil {
		return false, err
	}
	missing := func(table int, to netip.Prefix) bool {
		return to.IsValid() && !slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.Table == table && r.Dst.String() == to.String() })
	}
	return !missing(unix.RT_TABLE_MAIN, p.pods) && !missing(unix.RT_TABLE_MAIN, p.services) && !missing(serviceTable, p.services), nil
}

// apply makes the host match the plan, and removes what an earlier plan had.
func (s *Store) apply(p hostPlan) error {
	if err := enableForwarding(p.family); err != nil {
		return err
	}
	if p.family == clusternet.IPv6 {
		if err := s.addIPv6Link(); err != nil {
			return fmt.Errorf("link %s: %w", ipv6Link, err)
		}
	}
	link, err := s.host.LinkByName(p.linkName())
	if err != nil {
		return err
	}
	if err := s.host.LinkSetUp(link); err != nil {
		return err
	}
	if err := s.setAddresses(link, p); err != nil {
		return err
	}
	if err := s.setUnreachable(p); err != nil {
		return err
	}
	if err := s.routeServices(link, p); err != nil {
		return fmt.Errorf("route to services: %w", err)
	}
	return s.setRules(p)
}

func (s *Store) addIPv6Link() error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = ipv6Link
	veth := netlink.NewVeth(attrs)
	veth.PeerName = ipv6Peer
	if err := s.host.LinkAdd(veth); err != nil && !errors.Is(err, unix.EEXIST) {
		return err
	}
	peer, err := s.host.LinkByName(ipv6Peer)
	if err != nil {
		return err
	}
	// Without NOARP, a packet that no Service rule translates would wait for a neighbour instead of being dropped and sent again.
	return errors.Join(s.host.LinkSetARPOff(veth), enableIPv6(ipv6Link), disableIPv6(ipv6Peer), s.host.LinkSetUp(peer))
}

func (s *Store) setAddresses(link netlink.Link, p hostPlan) error {
	wanted := p.addresses()
	for _, a := range wanted {
		if err := s.host.AddrReplace(link, a); err != nil {
			return fmt.Errorf("address %v on %s: %w", a.IPNet, p.linkName(), err)
		}
	}
	addrs, err := s.host.AddrList(link, netlinkFamily(p.family))
	if err != nil {
		return err
	}
	for _, a := range addrs {
		ours := a.Label == addressLabel || p.linkName() == ipv6Link
		if ours && !slices.ContainsFunc(wanted, func(w *netlink.Addr) bool { return a.IP.Equal(w.IP) }) {
			if err := s.host.AddrDel(link, &a); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Store) setUnreachable(p hostPlan) error {
	wanted := p.unreachable()
	for _, to := range wanted {
		if err := s.host.RouteReplace(&netlink.Route{Dst: ipNet(to), Type: unix.RTN_UNREACHABLE, Protocol: routeProtocol, Priority: unreachableMetric}); err != nil {
			return fmt.Errorf("unreachable route to %v: %w", to, err)
		}
	}
	routes, err := s.host.RouteListFiltered(netlinkFamily(p.family), &netlink.Route{Protocol: routeProtocol, Type: unix.RTN_UNREACHABLE}, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TYPE)
	if err != nil {
		return err
	}
	for _, r := range routes {
		if slices.ContainsFunc(wanted, func(to netip.Prefix) bool { return to.String() == r.Dst.String() }) {
			continue
		}
		if err := s.host.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return err
		}
	}
	return nil
}

// routeServices lets the host connect to cluster IPs: without a route, connect fails before the Service rules
// can translate the address. The route is in a table that only the host's own packets use, so that a pod's
// packets to an unused cluster IP stay unreachable. Without p.hostAddr, the kernel selects the source address.
func (s *Store) routeServices(link netlink.Link, p hostPlan) error {
	if !p.services.IsValid() {
		return nil
	}
	return s.host.RouteReplace(&netlink.Route{
		LinkIndex: link.Attrs().Index, Dst: ipNet(p.services), Src: p.hostAddr.AsSlice(),
		Scope: netlink.SCOPE_LINK, Protocol: routeProtocol, Table: serviceTable,
	})
}
