package sandbox

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/cni"
	"github.com/troupe-sh/troupe/runtime/container"
)

// builtinNetwork, the default [podNetwork], connects each pod to the host with a routed veth pair. Both ends have
// permanent neighbour entries, so a new pod does not wait for ARP or NDP.
type builtinNetwork struct{ *Store }

// gatewayMAC is the MAC address of the host's end of every pair.
var gatewayMAC = net.HardwareAddr{0xee, 0xee, 0xee, 0xee, 0xee, 0xee}

// podGateway is the next hop of every pod: 169.254.1.1 or fe80::1. No interface has this address.
func podGateway(f clusternet.Family) netip.Addr {
	return clusternet.Select(f, netip.AddrFrom4([4]byte{169, 254, 1, 1}), netip.AddrFrom16([16]byte{0: 0xfe, 1: 0x80, 15: 1}))
}

// HostLink is the name of the host's end of a sandbox's pair.
func HostLink(id string) string {
	sum := sha256.Sum256([]byte(id))
	return container.LinkPrefix + hex.EncodeToString(sum[:6]) // a link's name has at most 15 characters
}

// podMAC embeds a pod's IPv4 address, as common plugins do.
func podMAC(a netip.Addr) net.HardwareAddr {
	b := a.As4()
	return net.HardwareAddr{0x0a, 0x58, b[0], b[1], b[2], b[3]}
}

func (builtinNetwork) hostPlan(n network, f clusternet.Family) hostPlan {
	return hostPlan{
		family: f, hostAddr: gateway(n.podCIDR(f)), dns: clusternet.Select(f, n.DNS, netip.Addr{}),
		pods:     cmp.Or(clusternet.Select(f, n.ClusterCIDR, n.ClusterCIDR6), n.podCIDR(f)).Masked(),
		services: clusternet.Select(f, n.ServiceCIDR, n.ServiceCIDR6).Masked(),
	}
}

func (b builtinNetwork) usesPlugins() bool { return b.config.CNI.Chain != "" }

func (b builtinNetwork) loadPlugins() (*cni.List, error) {
	if !b.usesPlugins() {
		return nil, nil
	}
	return b.requireInstalled(cni.LoadChain(b.config.CNI.Chain))
}

// assignAddresses allocates the IPv4 address and derives the IPv6 one. It replaces an address from an earlier
// pod CIDR, unless a process still uses it.
func (b builtinNetwork) assignAddresses(r *record, n network, livePID func() uint32) (err error) {
	id, cidr := r.Spec.ID, n.PodCIDR
	if r.Addr, err = b.addresses.allocatePodIP(id, cidr); err != nil {
		return err
	}
	outsideCIDR := n.configured() && !usable(cidr, r.Addr)
	if outsideCIDR && livePID() == 0 && !cgroup.Busy(b.Paths(r.Spec).Cgroup) {
		b.config.Log.Info("a sandbox's IP is outside the pod CIDR; allocating a new one", "sandbox", id, "address", r.Addr, "network", cidr)
		for _, undo := range []func(id string) error{b.deleteVeth, b.unpin, b.addresses.release} {
			if err := undo(id); err != nil {
				return err
			}
		}
		if r.Addr, err = b.addresses.allocatePodIP(id, cidr); err != nil {
			return err
		}
	}
	if n.PodCIDR6.IsValid() {
		r.Addr6 = n.IPv6Of(r.Addr)
	} else if r.Addr6.IsValid() {
		// An intact sandbox keeps its address until IPv6 is configured again.
		intact := pinned(NetworkNamespace(b.config.RunDir, id)) && b.connected(*r)
		if !intact {
			r.Addr6 = netip.Addr{}
		}
	}
	return nil
}

func (b builtinNetwork) setUpPod(pod *netlink.Handle, r record, n network) error {
	eth, err := b.ensureVethPair(pod, r, n.mtu)
	if err != nil {
		return fmt.Errorf("veth pair %s: %w", HostLink(r.Spec.ID), err)
	}
	if err := pod.LinkSetUp(eth); err != nil {
		return fmt.Errorf("link %s up: %w", podLink, err)
	}
	addRoute := pod.RouteReplace
	if r.Plugins != nil && len(r.Plugins.Attached) > 0 { // a repair must not replace the default route of an additional interface
		addRoute = pod.RouteAdd
	}
	for _, addr := range r.addrs() {
		if err := addPodAddress(pod, eth, addr, r, n, addRoute); err != nil {
			return err
		}
	}
	return nil
}

// addPodAddress gives a pod's interface an address, and the routes of that family.
func addPodAddress(pod *netlink.Handle, eth netlink.Link, addr netip.Addr, r record, n network, addRoute func(*netlink.Route) error) error {
	f := clusternet.FamilyOf(addr)
	switch err := pod.AddrReplace(eth, singleAddress(addr)); {
	case f == clusternet.IPv6 && errors.Is(err, unix.EACCES):
		return nil // the pod has set disable_ipv6
	case err != nil:
		return fmt.Errorf("address %v: %w", addr, err)
	}
	index, via := eth.Attrs().Index, podGateway(f)
	if err := pod.NeighSet(&netlink.Neigh{LinkIndex: index, State: netlink.NUD_PERMANENT, IP: via.AsSlice(), HardwareAddr: gatewayMAC}); err != nil {
		return fmt.Errorf("neighbour %v: %w", via, err)
	}
	if f == clusternet.IPv4 { // an IPv6 link-local gateway needs no route
		if err := pod.RouteReplace(&netlink.Route{LinkIndex: index, Scope: netlink.SCOPE_LINK, Dst: singleIPNet(via)}); err != nil {
			return fmt.Errorf("route to %v of the pod: %w", via, err)
		}
	}
	route := netlink.Route{LinkIndex: index, Gw: via.AsSlice()}
	if eth.Attrs().MTU > n.mtu {
		route.MTU = n.mtu // see limitMTU
	}
	defaultRoute := netip.PrefixFrom(f.Unspecified(), 0)
	return addRoutes(addRoute, route, append(n.clusterRoutes(r, f), defaultRoute))
}

func (b builtinNetwork) setUpHost(r record, n network) error {
	name := HostLink(r.Spec.ID)
	host, err := b.host.LinkByName(name)
	if err != nil {
		return fmt.Errorf("link %s: %w", name, err)
	}
	setIPv6 := disableIPv6
	if r.Addr6.IsValid() {
		setIPv6 = enableIPv6
	}
	if err := errors.Join(setIPv6(name), checkSources(host)); err != nil {
		return fmt.Errorf("link %s: %w", name, err)
	}
	if err := b.host.LinkSetUp(host); err != nil {
		return fmt.Errorf("link %s up: %w", name, err)
	}
	index := host.Attrs().Index
	for _, addr := range r.addrs() {
		if err := b.host.NeighSet(&netlink.Neigh{LinkIndex: index, State: netlink.NUD_PERMANENT, IP: addr.AsSlice(), HardwareAddr: podMAC(r.Addr)}); err != nil {
			return fmt.Errorf("neighbour %v: %w", addr, err)
		}
		if err := b.host.RouteReplace(&netlink.Route{
			LinkIndex: index, Scope: netlink.SCOPE_LINK, Dst: singleIPNet(addr),
			Src: gateway(n.podCIDR(clusternet.FamilyOf(addr))).AsSlice(), Protocol: routeProtocol,
		}); err != nil {
			return fmt.Errorf("route to %v: %w", addr, err)
		}
	}
	return nil
}

// ensureVethPair finds or creates the veth pair and returns the pod's end.
func (b builtinNetwork) ensureVethPair(pod *netlink.Handle, r record, mtu int) (netlink.Link, error) {
	name := HostLink(r.Spec.ID)
	eth, err := pod.LinkByName(podLink)
	if err == nil {
		if _, err = b.host.LinkByName(name); err == nil {
			return eth, nil
		}
		if err := pod.LinkDel(eth); err != nil { // the other end was renamed
			return nil, err
		}
	}
	if !isLinkNotFound(err) {
		return nil, err
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = podLink
	attrs.MTU = mtu
	attrs.HardwareAddr = podMAC(r.Addr)
	veth := netlink.NewVeth(attrs)
	veth.PeerName = name
	veth.PeerMTU = uint32(mtu)
	veth.PeerHardwareAddr = gatewayMAC
	veth.PeerNamespace = netlink.NsFd(b.hostNS)
	err = pod.LinkAdd(veth)
	if errors.Is(err, unix.EEXIST) { // the host's end belongs to a lost namespace
		if err := b.deleteVeth(r.Spec.ID); err != nil {
			return nil, err
		}
		err = pod.LinkAdd(veth)
	}
	return veth, err
}

// preparePlugins passes the veth pair to the chained plugins as their prevResult.
func (b builtinNetwork) preparePlugins(l cni.List, r record) (cni.List, error) {
	veth := cni.Veth{
		HostName: HostLink(r.Spec.ID), HostMAC: gatewayMAC.String(), Name: podLink, MAC: podMAC(r.Addr).String(),
		Namespace: b.plugins.NamespacePath(r.Spec.ID), Addrs: r.addrs(),
	}
	for _, addr := range veth.Addrs {
		veth.Gateways = append(veth.Gateways, podGateway(clusternet.FamilyOf(addr)))
	}
	return l.After(veth)
}

// applyPluginResult rejects a changed MAC address, because the host's neighbour entries have the original one.
func (b builtinNetwork) applyPluginResult(r *record, l cni.List, result cni.Result) error {
	if result.MAC != "" && result.MAC != podMAC(r.Addr).String() {
		return fmt.Errorf("a chained plugin changed the MAC address of %s, which the built-in network does not support: remove \"mac\" from %s", podLink, l.File)
	}
	return nil
}

// connected reports whether the pod's link is up and routed. It first restores missing routes, so that a flushed routing
// table does not restart pods.
func (b builtinNetwork) connected(r record) bool {
	link, err := b.host.LinkByName(HostLink(r.Spec.ID))
	if err != nil || link.Attrs().Flags&net.FlagUp == 0 || link.Attrs().OperState == netlink.OperDown {
		return false
	}
	routed := func(addr netip.Addr) bool {
		routes, err := b.host.RouteGet(addr.AsSlice())
		return err == nil && len(routes) == 1 && routes[0].LinkIndex == link.Attrs().Index
	}
	n := b.network()
	if routed(r.Addr) && (!n.PodCIDR6.Contains(r.Addr6) || routed(r.Addr6)) {
		return true
	}
	if !n.PodCIDR.Contains(r.Addr) {
		return false
	}
	if err := b.setUpHost(r, n); err != nil {
		b.config.Log.Warn("failed to restore the route to a pod", "sandbox", r.Spec.ID, "error", err)
	}
	return routed(r.Addr) // a restart would not repair IPv6 alone
}

func (b builtinNetwork) lacksIPv6(r record) bool {
	return !r.Addr6.IsValid() && b.network().IPv6Of(r.Addr).IsValid()
}

// deleteVeth removes a sandbox's pair, and with it the routes.
func (s *Store) deleteVeth(id string) error {
	link, err := s.host.LinkByName(HostLink(id))
	if isLinkNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := s.host.LinkDel(link); err != nil && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("remove link %s: %w", link.Attrs().Name, err)
	}
	return nil
}
