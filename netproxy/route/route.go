// Package route manages the routes to other nodes' pods through rtnetlink, including
// the VXLAN link and its addresses, neighbours and FDB entries. It modifies only its
// own objects, which it identifies by a dedicated route protocol number and by the
// link's name.
package route

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"os"
	"path"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/internal/thread"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/runtime/container"
)

const (
	// Protocol marks the routes of this package. Routes to local pods have a different number.
	Protocol = pathset.RouteProtocol

	// looseRPFilter accepts a packet even if the route to its source uses another link (rp_filter in
	// Documentation/networking/ip-sysctl.rst).
	looseRPFilter = "2"
)

// Routes implements [netproxy.Routes].
type Routes struct {
	ns          int
	handle      *netlink.Handle
	families    []clusternet.Family
	tunnelIndex atomic.Int32 // the index of the tunnel's link, as last seen; 0: none
}

// Open is [OpenFor] an IPv4 cluster.
func Open(ns int) (*Routes, error) { return OpenFor(ns, clusternet.Options{}) }

// OpenFor returns the routes of the cluster's IP families in a network namespace. ns is a file
// descriptor, or 0 for the namespace of the process.
func OpenFor(ns int, cluster clusternet.Options) (*Routes, error) {
	var h *netlink.Handle
	var err error
	if ns == 0 {
		h, err = netlink.NewHandle(unix.NETLINK_ROUTE)
	} else {
		h, err = netlink.NewHandleAt(netns.NsHandle(ns), unix.NETLINK_ROUTE)
	}
	if err != nil {
		return nil, fmt.Errorf("open rtnetlink: %w", err)
	}
	return &Routes{ns: ns, handle: h, families: cluster.Families()}, nil
}

// Close closes the netlink handle. The routes stay in the kernel.
func (r *Routes) Close() { r.handle.Close() }

// HasIPv6 implements [netproxy.Routes]. Disabling IPv6 for all interfaces shows on the loopback interface.
func (r *Routes) HasIPv6() bool {
	if !r.dualStack() {
		return false
	}
	var disabled []byte
	err := r.inNamespace(func() (err error) {
		disabled, err = os.ReadFile("/proc/sys/net/ipv6/conf/lo/disable_ipv6")
		return err
	})
	return err == nil && strings.TrimSpace(string(disabled)) == "0"
}

func (r *Routes) dualStack() bool { return slices.Contains(r.families, clusternet.IPv6) }

// ofAllFamilies concatenates the results of list for the address families of r.
func ofAllFamilies[T any](r *Routes, list func(family int) ([]T, error)) (all []T, _ error) {
	for _, f := range r.families {
		some, err := retryDump(func() ([]T, error) { return list(clusternet.Select(f, netlink.FAMILY_V4, netlink.FAMILY_V6)) })
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

// addresses returns those of a link, or of all links if it is nil. It omits link-local IPv6 addresses.
func (r *Routes) addresses(link netlink.Link) ([]netlink.Addr, error) {
	all, err := ofAllFamilies(r, func(family int) ([]netlink.Addr, error) { return r.handle.AddrList(link, family) })
	return slices.DeleteFunc(all, func(a netlink.Addr) bool { return addrOf(a.IP).Is6() && a.IP.IsLinkLocalUnicast() }), err
}

// Links implements [netproxy.Routes].
func (r *Routes) Links(context.Context) ([]pathset.Link, error) {
	addrs, err := r.addresses(nil)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	defaultIndex, err := r.defaultLink()
	if err != nil {
		return nil, err
	}
	links := map[int]*pathset.Link{}
	for _, a := range addrs {
		l := links[a.LinkIndex]
		if l == nil {
			link, err := r.handle.LinkByIndex(a.LinkIndex)
			if isLinkGone(err) {
				continue
			}
			if err != nil {
				return nil, fmt.Errorf("read link %d: %w", a.LinkIndex, err)
			}
			attrs := link.Attrs()
			createdByTroupe := strings.HasPrefix(attrs.Name, pathset.TunnelPrefix) || isPodLink(attrs.Name)
			if attrs.Flags&net.FlagUp == 0 || attrs.Flags&net.FlagLoopback != 0 || createdByTroupe {
				continue
			}
			l = &pathset.Link{Name: attrs.Name, MTU: attrs.MTU, Default: attrs.Index == defaultIndex}
			links[a.LinkIndex] = l
		}
		l.Prefixes = append(l.Prefixes, prefixOf(a.IPNet))
	}
	var out []pathset.Link
	for _, l := range links {
		out = append(out, *l)
	}
	slices.SortFunc(out, func(a, b pathset.Link) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

// defaultLink returns the index of the default route's link, or 0 if there is none.
func (r *Routes) defaultLink() (index int, err error) {
	routes, err := retryDump(func() ([]netlink.Route, error) {
		return r.handle.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{}, netlink.RT_FILTER_DST)
	})
	if err != nil {
		return 0, fmt.Errorf("read the default route: %w", err)
	}
	slices.SortStableFunc(routes, func(a, b netlink.Route) int { return cmp.Compare(a.Priority, b.Priority) })
	for _, route := range routes {
		if route.LinkIndex > 0 {
			return route.LinkIndex, nil
		}
	}
	return 0, nil
}

func (r *Routes) routes(filter *netlink.Route, mask uint64) ([]netlink.Route, error) {
	return ofAllFamilies(r, func(family int) ([]netlink.Route, error) { return r.handle.RouteListFiltered(family, filter, mask) })
}

// retryDump repeats a netlink dump that a concurrent change has interrupted.
func retryDump[T any](list func() ([]T, error)) (all []T, err error) {
	const tries = 5
	for range tries {
		all, err = list()
		if !errors.Is(err, netlink.ErrDumpInterrupted) {
			break
		}
	}
	return all, err
}

func isPodLink(name string) bool {
	return strings.HasPrefix(name, container.LinkPrefix) && name != pathset.TunnelName
}

// Read implements [netproxy.Routes].
func (r *Routes) Read(context.Context) (pathset.Paths, error) {
	p := pathset.None()
	link, err := r.tunnelLink()
	if err != nil {
		return p, err
	}
	if link != nil {
		if err := r.readTunnel(&p, link); err != nil {
			return p, fmt.Errorf("read link %s: %w", pathset.TunnelName, err)
		}
	}
	routes, err := r.routes(&netlink.Route{Protocol: Protocol, Type: unix.RTN_UNICAST}, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TYPE)
	if err != nil {
		return p, fmt.Errorf("list routes: %w", err)
	}
	names := map[int]string{}
	for _, route := range routes {
		if route.Dst == nil || route.Priority != metricOf(prefixOf(route.Dst)) || route.Tos != 0 {
			continue // Change neither creates such a route nor conflicts with it
		}
		if _, ok := names[route.LinkIndex]; !ok && route.LinkIndex > 0 {
			l, err := r.handle.LinkByIndex(route.LinkIndex)
			if isLinkGone(err) {
				continue // the route was deleted with its link
			}
			if err != nil {
				return p, fmt.Errorf("read link %d: %w", route.LinkIndex, err)
			}
			names[route.LinkIndex] = l.Attrs().Name
		}
		p.Routes[prefixOf(route.Dst)] = pathset.Route{Link: names[route.LinkIndex], Via: addrOf(route.Gw), Src: addrOf(route.Src)}
	}
	return p, nil
}

func metricOf(to netip.Prefix) int {
	return clusternet.Select(clusternet.FamilyOf(to.Addr()), 0, netproxy.RouteMetric6)
}

// tunnelLink returns the VXLAN link, or nil if it does not exist.
func (r *Routes) tunnelLink() (netlink.Link, error) {
	link, err := r.handle.LinkByName(pathset.TunnelName)
	if isLinkGone(err) {
		r.tunnelIndex.Store(0)
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read link %s: %w", pathset.TunnelName, err)
	}
	r.tunnelIndex.Store(int32(link.Attrs().Index))
	return link, nil
}

func (r *Routes) readTunnel(p *pathset.Paths, link netlink.Link) error {
	attrs := link.Attrs()
	p.Tunnel = &pathset.Tunnel{MTU: attrs.MTU, Up: attrs.Flags&net.FlagUp != 0, Local: netip.IPv4Unspecified()}
	copy(p.Tunnel.MAC[:], attrs.HardwareAddr)
	if v, ok := link.(*netlink.Vxlan); ok && v.VxlanId == pathset.VNI && v.Port == pathset.Port && !v.Learning && len(v.Group) == 0 {
		p.Tunnel.Local = addrOf(v.SrcAddr) // otherwise Local stays 0.0.0.0, which is never desired, so the link is re-created
	}
	addrs, err := r.addresses(link)
	if err != nil {
		return err
	}
	p.Tunnel.Own = soleAddress(addrs, clusternet.IPv4)
	p.Tunnel.Own6 = soleAddress(addrs, clusternet.IPv6)
	neighbours, err := ofAllFamilies(r, func(family int) ([]netlink.Neigh, error) { return r.handle.NeighList(attrs.Index, family) })
	if err != nil {
		return err
	}
	for _, n := range neighbours {
		if n.State&netlink.NUD_PERMANENT != 0 {
			p.Neighbours[addrOf(n.IP)] = macOf(n.HardwareAddr)
		}
	}
	fdbEntries, err := retryDump(func() ([]netlink.Neigh, error) { return r.handle.NeighList(attrs.Index, unix.AF_BRIDGE) })
	if err != nil {
		return err
	}
	for _, n := range fdbEntries {
		p.Ends[macOf(n.HardwareAddr)] = addrOf(n.IP)
	}
	return nil
}

// soleAddress returns the address of a family, if it is the only one and has no subnet.
func soleAddress(addrs []netlink.Addr, f clusternet.Family) netip.Addr {
	addrs = slices.DeleteFunc(slices.Clone(addrs), func(a netlink.Addr) bool { return !f.Has(addrOf(a.IP)) })
	if len(addrs) != 1 || !prefixOf(addrs[0].IPNet).IsSingleIP() {
		return netip.Addr{}
	}
	return addrOf(addrs[0].IP)
}

// Change implements [netproxy.Routes]. In each edit of c, Was is the old value and Is the desired one;
// nil means absent. c.Ends are the tunnel's FDB entries.
func (r *Routes) Change(_ context.Context, c pathset.Change) error {
	for pods, e := range c.Routes { // delete first, so that no traffic goes to removed nodes
		if e.Is == nil {
			if err := r.handle.RouteDel(&netlink.Route{Dst: ipNet(pods), Protocol: Protocol, Table: unix.RT_TABLE_MAIN}); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("remove route to %v: %w", pods, err)
			}
		}
	}
	if c.Tunnel != nil && c.Tunnel.Is == nil { // move the routes off the tunnel before deleting it
		err := r.changeRoutes(c)
		if failed := r.changeTunnel(c); failed != nil {
			err = errors.Join(err, fmt.Errorf("link %s: %w", pathset.TunnelName, failed))
		}
		return err
	}
	var ipv6Err error // does not hold back the IPv4 routes
	if c.Tunnel != nil {
		if err := r.changeTunnel(c); err != nil {
			return fmt.Errorf("link %s: %w", pathset.TunnelName, err)
		}
		if err := r.setTunnelIPv6(c.Tunnel.Is.Own6); err != nil {
			ipv6Err = fmt.Errorf("link %s: %w", pathset.TunnelName, err)
		}
	}
	if len(c.Neighbours)+len(c.Ends) > 0 {
		hasIPv6 := ipv6Err == nil
		if err := r.changeFDBAndNeighbours(c, hasIPv6); err != nil {
			return fmt.Errorf("link %s: %w", pathset.TunnelName, err)
		}
	}
	routesErr := r.changeRoutes(c)
	return cmp.Or(ipv6Err, routesErr)
}

// changeRoutes adds and replaces routes. One that fails does not hold back the others.
func (r *Routes) changeRoutes(c pathset.Change) error {
	links := map[string]int{}
	missingSources := map[netip.Addr]error{}
	var errs []error
	for pods, e := range c.Routes {
		if e.Is == nil || missingSources[e.Is.Src] != nil {
			continue
		}
		if _, ok := links[e.Is.Link]; !ok {
			link, err := r.handle.LinkByName(e.Is.Link)
			if err != nil {
				return fmt.Errorf("route to %v: link %s: %w", pods, e.Is.Link, err)
			}
			links[e.Is.Link] = link.Attrs().Index
		}
		route := &netlink.Route{
			Dst: ipNet(pods), Gw: e.Is.Via.AsSlice(), Src: e.Is.Src.AsSlice(), LinkIndex: links[e.Is.Link], Protocol: Protocol, Priority: metricOf(pods),
		}
		// Neither the tunnel nor a link with an address from DHCPv6 has a subnet that contains the next hop.
		via := e.Is.Via
		tunnelHop := via.Is4() && e.Is.Link == pathset.TunnelName
		directIPv6Hop := via.Is6() && !via.IsLinkLocalUnicast()
		if tunnelHop || directIPv6Hop {
			route.Flags = int(netlink.FLAG_ONLINK)
		}
		if err := r.handle.RouteReplace(route); errors.Is(err, unix.EINVAL) && r.lacksAddress(e.Is.Src) {
			missingSources[e.Is.Src] = fmt.Errorf("route to %v: the host does not have its pod network address %v yet: %w", pods, e.Is.Src, container.ErrNotReady)
		} else if err != nil {
			errs = append(errs, fmt.Errorf("route to %v via %v: %w", pods, e.Is.Via, err))
		}
	}
	return errors.Join(slices.AppendSeq(errs, maps.Values(missingSources))...)
}

// lacksAddress reports whether no interface has addr, which the kernel then rejects as a route's source.
func (r *Routes) lacksAddress(addr netip.Addr) bool {
	addrs, err := r.addresses(nil)
	return err == nil && !slices.ContainsFunc(addrs, func(a netlink.Addr) bool { return addrOf(a.IP) == addr })
}

// changeTunnel creates, re-creates, updates or deletes the VXLAN link.
func (r *Routes) changeTunnel(c pathset.Change) error {
	link, err := r.tunnelLink()
	if err != nil {
		return err
	}
	desired := c.Tunnel.Is
	obsolete := desired == nil || c.Tunnel.Was == nil || c.Remade()
	if link != nil && obsolete {
		if err := r.handle.LinkDel(link); err != nil && !isLinkGone(err) {
			return fmt.Errorf("remove: %w", err)
		}
		link = nil
	}
	if desired == nil {
		return nil
	}
	if link == nil {
		attrs := netlink.NewLinkAttrs()
		attrs.Name = pathset.TunnelName
		attrs.MTU = desired.MTU
		attrs.HardwareAddr = desired.MAC[:]
		v := &netlink.Vxlan{LinkAttrs: attrs, VxlanId: pathset.VNI, Port: pathset.Port}
		if desired.Local.IsValid() {
			v.SrcAddr = desired.Local.AsSlice()
		}
		if err := r.handle.LinkAdd(v); err != nil {
			return fmt.Errorf("create a VXLAN link with VNI %d on UDP port %d (the vxlan kernel module is required, and no other link may use the same VNI and port): %w", pathset.VNI, pathset.Port, err)
		}
		if link, err = r.tunnelLink(); err != nil || link == nil {
			return errors.Join(err, netlink.LinkNotFoundError{})
		}
	}
	if err := r.handle.LinkSetMTU(link, desired.MTU); err != nil {
		return fmt.Errorf("MTU %d: %w", desired.MTU, err)
	}
	if macOf(link.Attrs().HardwareAddr) != desired.MAC { // setting even the same one flushes the neighbours
		if err := r.handle.LinkSetHardwareAddr(link, desired.MAC[:]); err != nil {
			return fmt.Errorf("hardware address %v: %w", desired.MAC, err)
		}
	}
	if err := r.setSysctls(desired.Own6.IsValid()); err != nil {
		return err
	}
	if err := r.setAddress(link, desired.Own); err != nil {
		return err
	}
	if err := r.handle.LinkSetUp(link); err != nil {
		return fmt.Errorf("set the link up: %w", err)
	}
	return nil
}

// setTunnelIPv6 gives the tunnel its IPv6 address, if that is valid.
func (r *Routes) setTunnelIPv6(own netip.Addr) error {
	if !own.IsValid() {
		return nil
	}
	link, err := r.handle.LinkByName(pathset.TunnelName)
	if err != nil {
		return err
	}
	return r.setAddress(link, own)
}

// setAddress makes addr the link's only address of its family.
func (r *Routes) setAddress(link netlink.Link, addr netip.Addr) error {
	own := netip.PrefixFrom(addr, addr.BitLen())
	addrs, err := r.addresses(link)
	if err != nil {
		return err
	}
	for _, a := range addrs {
		if p := prefixOf(a.IPNet); p == own || p.Addr().Is4() != addr.Is4() {
			continue
		}
		if err := r.handle.AddrDel(link, &a); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
			return fmt.Errorf("remove address %v: %w", a.IPNet, err)
		}
	}
	flags := clusternet.Select(clusternet.FamilyOf(addr), 0, unix.IFA_F_NODAD|unix.IFA_F_NOPREFIXROUTE)
	if err := r.handle.AddrReplace(link, &netlink.Addr{IPNet: ipNet(own), Flags: flags}); err != nil {
		return fmt.Errorf("address %v: %w", own, err)
	}
	return nil
}

// setSysctls relaxes the tunnel's reverse path filter, and enables or disables IPv6 there. The tunnel
// needs no link-local address, and trusts no router advertisement.
func (r *Routes) setSysctls(ipv6 bool) error {
	type sysctl struct{ family, name, value string }
	sysctls := []sysctl{{"ipv4", "rp_filter", looseRPFilter}}
	if ipv6 {
		sysctls = append(sysctls, sysctl{"ipv6", "addr_gen_mode", "1"}, sysctl{"ipv6", "accept_ra", "0"}, sysctl{"ipv6", "disable_ipv6", "0"})
	} else {
		sysctls = append(sysctls, sysctl{"ipv6", "disable_ipv6", "1"})
	}
	return r.inNamespace(func() error {
		for _, s := range sysctls {
			err := os.WriteFile(path.Join("/proc/sys/net", s.family, "conf", pathset.TunnelName, s.name), []byte(s.value), 0o644)
			if err != nil && !errors.Is(err, fs.ErrNotExist) { // a kernel without IPv6 has no such file
				return err
			}
		}
		return nil
	})
}

// inNamespace runs f on a thread in the network namespace.
func (r *Routes) inNamespace(f func() error) error {
	if r.ns == 0 {
		return f()
	}
	return thread.Apart(func() error {
		if err := netns.Set(netns.NsHandle(r.ns)); err != nil {
			return err
		}
		return f()
	})
}

// changeFDBAndNeighbours changes the FDB entries and the neighbours, those of IPv6 only if ipv6 is set.
func (r *Routes) changeFDBAndNeighbours(c pathset.Change, ipv6 bool) error {
	link, err := r.handle.LinkByName(pathset.TunnelName)
	if err != nil {
		return err
	}
	index := link.Attrs().Index
	for mac, e := range c.Ends {
		end := &netlink.Neigh{LinkIndex: index, Family: unix.AF_BRIDGE, Flags: netlink.NTF_SELF, State: netlink.NUD_PERMANENT, HardwareAddr: mac[:]}
		if e.Is == nil {
			end.IP = net.IPv4zero // matches any destination
			if err := r.handle.NeighDel(end); err != nil && !errors.Is(err, unix.ENOENT) {
				return fmt.Errorf("remove FDB entry %v: %w", mac, err)
			}
			continue
		}
		end.IP = e.Is.AsSlice()
		if err := r.handle.NeighSet(end); err != nil {
			return fmt.Errorf("set FDB entry %v to %v: %w", mac, *e.Is, err)
		}
	}
	for hop, e := range c.Neighbours {
		if hop.Is6() && !ipv6 {
			continue
		}
		neighbour := &netlink.Neigh{LinkIndex: index, State: netlink.NUD_PERMANENT, IP: hop.AsSlice()}
		if e.Is == nil {
			if err := r.handle.NeighDel(neighbour); err != nil && !errors.Is(err, unix.ENOENT) {
				return fmt.Errorf("remove neighbour %v: %w", hop, err)
			}
			continue
		}
		neighbour.HardwareAddr = e.Is[:]
		if err := r.handle.NeighSet(neighbour); err != nil {
			return fmt.Errorf("neighbour %v: %w", hop, err)
		}
	}
	return nil
}

// Remove deletes everything that Change created in the process's network namespace. It cleans up after an
// agent that has stopped.
func Remove() error {
	r, err := Open(0)
	if err != nil {
		return err
	}
	defer r.Close()
	r.families = []clusternet.Family{clusternet.IPv4, clusternet.IPv6} // a kernel without IPv6 lists no such routes
	// Every route with the protocol number is Troupe's, whatever its table and metric.
	routes, err := r.routes(&netlink.Route{Protocol: Protocol}, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TABLE)
	if err != nil {
		return fmt.Errorf("list routes: %w", err)
	}
	for _, route := range routes {
		if err := r.handle.RouteDel(&route); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("remove route to %v: %w", route.Dst, err)
		}
	}
	link, err := r.tunnelLink()
	if err != nil || link == nil {
		return err
	}
	if err := r.handle.LinkDel(link); err != nil && !isLinkGone(err) {
		return fmt.Errorf("remove link %s: %w", pathset.TunnelName, err)
	}
	return nil
}

func isLinkGone(err error) bool {
	var notFound netlink.LinkNotFoundError
	return errors.As(err, &notFound) || errors.Is(err, unix.ENODEV)
}

// addrOf converts ip; the result is invalid if ip is empty.
func addrOf(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

func prefixOf(n *net.IPNet) netip.Prefix {
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(addrOf(n.IP), bits)
}

func macOf(a net.HardwareAddr) (m pathset.MAC) {
	copy(m[:], a)
	return m
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}
