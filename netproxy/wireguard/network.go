package wireguard

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

const (
	// protocol marks the routes of this package.
	protocol = 118
	// metric lets the routes of package route win while the mesh is prepared or stopped.
	metric, metric6 = 1, netproxy.RouteMetric6 + 1
	// unreachableMetric lets every other route win.
	unreachableMetric = 1<<16 + 1
)

// Network is the interface's part in the host's network.
type Network struct {
	Cluster netip.Prefix   // the pod range
	Own     netip.Prefix   // this node's pod CIDR
	Peers   []netip.Prefix // the pod CIDRs of the other nodes
	MTU     int
	// Cluster6 is the IPv6 pod range of a dual-stack cluster. The IPv6 pod CIDRs derive from the IPv4 ones.
	Cluster6 netip.Prefix
	// Services and Services6 are the ranges of the cluster IPs.
	Services, Services6 netip.Prefix
	// Exclusive drops packets for pod and cluster IPs that arrive or leave outside the mesh, and those
	// that arrive there from a pod IP.
	Exclusive bool
	// ExternalClients are the hosts, of both families, that can send to pod and cluster IPs despite Exclusive.
	ExternalClients []netip.Prefix
	// CarriesAgents adds a host route to each peer's mesh address, which overrides the routes of package
	// route. Their removal can need a quorum, which the agents have only if they reach each other.
	CarriesAgents bool
}

// Equal reports whether n and other are the same.
func (n Network) Equal(other Network) bool {
	samePodRanges := n.Cluster == other.Cluster && n.Cluster6 == other.Cluster6
	sameServiceRanges := n.Services == other.Services && n.Services6 == other.Services6
	sameRanges := samePodRanges && sameServiceRanges && n.Own == other.Own
	sameRouting := n.MTU == other.MTU && n.CarriesAgents == other.CarriesAgents && slices.Equal(n.Peers, other.Peers)
	sameFiltering := n.Exclusive == other.Exclusive && slices.Equal(n.ExternalClients, other.ExternalClients)
	return sameRanges && sameRouting && sameFiltering
}

// Confine keeps packets for the pod range from taking the default route, also while the interface is missing.
func Confine(cluster netip.Prefix) error {
	if err := netlink.RouteReplace(&netlink.Route{Dst: ipNet(cluster), Type: unix.RTN_UNREACHABLE, Protocol: protocol, Priority: unreachableMetric}); err != nil {
		return fmt.Errorf("add an unreachable route to %v: %w", cluster, err)
	}
	return nil
}

// layout is what one IP family needs on the interface.
type layout struct {
	family  clusternet.Family
	cluster netip.Prefix
	scopes  map[netip.Addr]int          // by address
	sources map[netip.Prefix]netip.Addr // by the destination of a route
}

// layout4 gives the interface two addresses: the mesh address for ordinary traffic, and the link address for
// the probes of direct links.
func (n Network) layout4() layout {
	l := layout{
		family: clusternet.IPv4, cluster: n.Cluster, sources: map[netip.Prefix]netip.Addr{},
		// Masquerading selects the mesh address, because the link address has a narrower scope.
		scopes: map[netip.Addr]int{mesh.Address(n.Own): unix.RT_SCOPE_UNIVERSE, mesh.LinkAddress(n.Own): unix.RT_SCOPE_LINK},
	}
	for _, pods := range n.Peers {
		l.sources[pods], l.sources[netip.PrefixFrom(mesh.LinkAddress(pods), 32)] = mesh.Address(n.Own), mesh.LinkAddress(n.Own)
		if n.CarriesAgents {
			l.sources[netip.PrefixFrom(mesh.Address(pods), 32)] = mesh.Address(n.Own)
		}
	}
	return l
}

// layout6 has no link addresses, because the probes use IPv4.
func (n Network) layout6() layout {
	mapping := clusternet.Mapping{Pods4: n.Cluster, Pods6: n.Cluster6}
	own := mapping.Addr(mesh.Address(n.Own))
	l := layout{family: clusternet.IPv6, cluster: n.Cluster6, scopes: map[netip.Addr]int{own: unix.RT_SCOPE_UNIVERSE}, sources: map[netip.Prefix]netip.Addr{}}
	for _, pods := range n.Peers {
		if pods6 := mapping.Prefix(pods); pods6.IsValid() {
			l.sources[pods6] = own
		}
	}
	return l
}

// SetNetwork corrects the interface's MTU, and its IPv4 addresses, routes and rules. It changes nothing that is right.
func (d *Device) SetNetwork(n Network) error {
	link, err := netlink.LinkByIndex(d.index)
	if err == nil {
		err = setLink(link, n)
	}
	return n.layout4().apply(link, n, err)
}

// SetNetwork6 is [Device.SetNetwork] for IPv6, and must follow it. It does nothing in an IPv4 cluster.
// After an error IPv4 still works, and IPv6 pod traffic is dropped.
func (d *Device) SetNetwork6(n Network) error {
	if !n.Cluster6.IsValid() {
		return nil
	}
	link, err := netlink.LinkByIndex(d.index)
	if err == nil && n.MTU < pathset.MinMTU6 {
		err = fmt.Errorf("its MTU is %d, and IPv6 needs %d: on every node, raise --wireguard-mtu to that, and the MTU of the host's interface to %d", n.MTU, pathset.MinMTU6, pathset.MinMTU6+overhead)
	}
	return n.layout6().apply(link, n, err)
}

// apply writes l. If linkErr makes the interface unusable, it still keeps the traffic from going unencrypted.
func (l layout) apply(link netlink.Link, n Network, linkErr error) error {
	err := linkErr
	if err == nil {
		err = l.setAddresses(link)
	}
	if err == nil {
		err = l.setRoutes(link)
	}
	if err == nil && n.Exclusive {
		// The previous agent may have exited before it withdrew its unencrypted routes, whose traffic the table drops.
		err = removeRoutes(l.netlinkFamily(), pathset.RouteProtocol)
	}
	if err := errors.Join(err, Confine(l.cluster), setTable(l.family, n.chains(l.family))); err != nil {
		return fmt.Errorf("WireGuard interface %s: %w", pathset.MeshName, err)
	}
	return nil
}

// sysctls returns the settings of the interface in order. A relay forwards packets out of the interface
// on which they arrived. Without a link-local address, the kernel sends no IPv6 redirects for those.
func sysctls(dualStack bool) [][2]string {
	all := [][2]string{
		{"ipv4/conf/%s/forwarding", "1"}, {"ipv4/conf/%s/send_redirects", "0"}, {"ipv4/conf/%s/accept_redirects", "0"}, {"ipv4/conf/%s/rp_filter", "2"},
	}
	if !dualStack {
		return append(all, [2]string{"ipv6/conf/%s/disable_ipv6", "1"})
	}
	return append(all, [][2]string{{"ipv6/conf/%s/addr_gen_mode", "1"}, {"ipv6/conf/%s/accept_ra", "0"}, {"ipv6/conf/%s/disable_ipv6", "0"}}...)
}

func setLink(link netlink.Link, n Network) error {
	if link.Attrs().MTU != n.MTU {
		if err := netlink.LinkSetMTU(link, n.MTU); err != nil {
			return fmt.Errorf("set the MTU %d: %w", n.MTU, err)
		}
	}
	if link.Attrs().Flags&net.FlagUp == 0 {
		if err := netlink.LinkSetUp(link); err != nil {
			return err
		}
	}
	for _, s := range sysctls(n.Cluster6.IsValid()) {
		if err := os.WriteFile("/proc/sys/net/"+fmt.Sprintf(s[0], pathset.MeshName), []byte(s[1]), 0o644); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err // a kernel without IPv6 lacks a file
		}
	}
	return nil
}

func (l layout) netlinkFamily() int {
	return clusternet.Select(l.family, netlink.FAMILY_V4, netlink.FAMILY_V6)
}

func (l layout) setAddresses(link netlink.Link) error {
	addrs, err := netlink.AddrList(link, l.netlinkFamily())
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return err
	}
	missing := maps.Clone(l.scopes)
	for _, a := range addrs {
		addr := prefixOf(a.IPNet).Addr()
		if _, ok := missing[addr]; ok {
			delete(missing, addr)
		} else if err := netlink.AddrDel(link, &a); err != nil {
			return fmt.Errorf("remove the address %v: %w", addr, err)
		}
	}
	flags := clusternet.Select(l.family, 0, unix.IFA_F_NODAD|unix.IFA_F_NOPREFIXROUTE)
	for addr, scope := range missing {
		if err := netlink.AddrReplace(link, &netlink.Addr{IPNet: ipNet(netip.PrefixFrom(addr, l.family.Bits())), Scope: scope, Flags: flags}); err != nil {
			return fmt.Errorf("add the address %v: %w", addr, err)
		}
	}
	return nil
}

func (l layout) setRoutes(link netlink.Link) error {
	routes, err := listRoutes(l.netlinkFamily(), protocol)
	if err != nil {
		return err
	}
	missing := maps.Clone(l.sources)
	for _, r := range routes {
		switch to := prefixOf(r.Dst); {
		case r.Type != unix.RTN_UNICAST:
		case missing[to].IsValid() && r.Src.Equal(missing[to].AsSlice()) && r.LinkIndex == link.Attrs().Index:
			delete(missing, to)
		default:
			if err := removeRoute(r); err != nil {
				return err
			}
		}
	}
	for to, source := range missing {
		err := netlink.RouteReplace(&netlink.Route{
			Dst: ipNet(to), Src: source.AsSlice(), LinkIndex: link.Attrs().Index, Scope: netlink.SCOPE_LINK, Protocol: protocol,
			Priority: clusternet.Select(l.family, metric, metric6),
		})
		if err != nil {
			return fmt.Errorf("add the route to %v: %w", to, err)
		}
	}
	return nil
}

// listRoutes can miss a route that changes meanwhile, which the next call finds.
func listRoutes(family int, owner netlink.RouteProtocol) ([]netlink.Route, error) {
	routes, err := netlink.RouteListFiltered(family, &netlink.Route{Protocol: owner}, netlink.RT_FILTER_PROTOCOL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, fmt.Errorf("list routes: %w", err)
	}
	return routes, nil
}

func removeRoute(r netlink.Route) error {
	r.Flags = 0 // they report state, such as a link that is down, and do not identify the route
	if err := netlink.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("remove the route to %v: %w", r.Dst, err)
	}
	return nil
}

func removeRoutes(family int, owner netlink.RouteProtocol) error {
	routes, err := listRoutes(family, owner)
	for _, r := range routes {
		err = errors.Join(err, removeRoute(r))
	}
	return err
}
