package sandbox

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/runtime/cni"
)

// pluginNetwork is the [podNetwork] that leaves a pod's first interface and its addresses to CNI plugins.
type pluginNetwork struct{ *Store }

// hostPlan has no address or route in the pod range, which belongs to the plugins.
func (p pluginNetwork) hostPlan(n network, f clusternet.Family) hostPlan {
	plan := hostPlan{family: f, dns: clusternet.Select(f, n.DNS, netip.Addr{})}
	if !p.config.CNI.NoServiceRoutes {
		plan.services = clusternet.Select(f, n.ServiceCIDR, n.ServiceCIDR6).Masked()
	}
	return plan
}

func (pluginNetwork) usesPlugins() bool { return true }

func (p pluginNetwork) loadPlugins() (*cni.List, error) {
	return p.requireInstalled(cni.LoadFirst(p.config.CNI.ConfDir))
}

// assignAddresses drops the addresses of a sandbox that needs a new ADD.
func (p pluginNetwork) assignAddresses(r *record, _ network, _ func() uint32) error {
	if r.Plugins == nil {
		r.Addr, r.Addr6 = netip.Addr{}, netip.Addr{}
	}
	return nil
}

func (pluginNetwork) setUpPod(*netlink.Handle, record, network) error       { return nil }
func (pluginNetwork) setUpHost(record, network) error                       { return nil }
func (pluginNetwork) preparePlugins(l cni.List, _ record) (cni.List, error) { return l, nil }
func (pluginNetwork) lacksIPv6(record) bool                                 { return false }

// applyPluginResult records the first address of each family from the plugins' result, and the host's end of a veth pair. It also
// adds the routes to the cluster's ranges.
func (p pluginNetwork) applyPluginResult(r *record, l cni.List, result cni.Result) error {
	for _, addr := range result.IPs {
		field := clusternet.Select(clusternet.FamilyOf(addr), &r.Addr, &r.Addr6)
		if !field.IsValid() && addr.IsGlobalUnicast() {
			*field = addr
		}
	}
	if !r.Addr.IsValid() {
		return fmt.Errorf("the CNI plugins returned the addresses %v for %s, and pods without IPv4 are not supported: add an IPv4 range to %s", result.IPs, podLink, l.File)
	}
	return p.inPod(r.Spec.ID, func(pod *netlink.Handle) error {
		eth, err := pod.LinkByName(podLink)
		if err != nil {
			return fmt.Errorf("the CNI plugins reported success, but the pod has no interface %s: %w", podLink, err)
		}
		if slices.Contains([]string{"macvlan", "ipvlan", "vlan", "device"}, eth.Type()) && !p.config.CNI.NoServiceRoutes {
			r.Plugins.Warning = fmt.Sprintf("%s has the type %s, so its traffic can bypass the host, and with it cluster IPs and the cluster DNS: "+
				"use a plugin such as bridge or ptp, and attach this network as an additional one", podLink, eth.Type())
		}
		if err := p.addClusterRoutes(pod, eth, *r); err != nil {
			return err
		}
		if eth.Type() != "veth" {
			return nil
		}
		// A veth's ParentIndex is its peer. Indexes are per namespace, so the host's link must point back.
		peer, err := p.host.LinkByIndex(eth.Attrs().ParentIndex)
		if err == nil && peer.Type() == "veth" && peer.Attrs().ParentIndex == eth.Attrs().Index {
			r.Plugins.HostLink = peer.Attrs().Index
		}
		return nil
	})
}

// addClusterRoutes routes the cluster's ranges like the default route that the plugins have given eth. Only a pod
// with additional interfaces gets these routes, because one of those can take over the default route.
func (p pluginNetwork) addClusterRoutes(pod *netlink.Handle, eth netlink.Link, r record) error {
	for _, addr := range r.addrs() {
		f := clusternet.FamilyOf(addr)
		ranges := p.network().clusterRoutes(r, f)
		if len(ranges) == 0 {
			continue
		}
		routes, err := pod.RouteList(eth, netlinkFamily(f))
		if err != nil {
			return fmt.Errorf("list the routes of the pod: %w", err)
		}
		if i := slices.IndexFunc(routes, isDefaultRoute); i >= 0 {
			d := routes[i]
			route := netlink.Route{LinkIndex: d.LinkIndex, Scope: d.Scope, Gw: d.Gw, Via: d.Via, Src: d.Src, MTU: d.MTU, Flags: d.Flags & int(netlink.FLAG_ONLINK)}
			if err := addRoutes(pod.RouteAdd, route, ranges); err != nil {
				return err
			}
		}
	}
	return nil
}

func isDefaultRoute(r netlink.Route) bool {
	if r.Dst == nil {
		return true
	}
	bits, _ := r.Dst.Mask.Size()
	return bits == 0
}

// connected checks only that the host's end of a veth pair exists. The rest is up to the plugins.
func (p pluginNetwork) connected(r record) bool {
	if r.Plugins == nil {
		return false
	}
	if r.Plugins.HostLink == 0 { // no veth pair to check
		return true
	}
	_, err := p.host.LinkByIndex(r.Plugins.HostLink)
	return !isLinkNotFound(err)
}
