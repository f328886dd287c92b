package sandbox

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/runtime/cni"
)

// pluginNetwork leaves a pod's first interface and its addresses to CNI plugins.
type pluginNetwork struct{ *Store }

// hostPlan has no address or route in the pod range, which belongs to the plugins.
func (p pluginNetwork) hostPlan(n network, f clusternet.Family) hostPlan {
	plan := hostPlan{family: f, dns: clusternet.Select(f, n.DNS, netip.Addr{})}
	if !p.c.CNI.NoServiceRoutes {
		plan.services = clusternet.Select(f, n.ServiceCIDR, n.ServiceCIDR6).Masked()
	}
	return plan
}

func (pluginNetwork) usesPlugins() bool { return true }

func (p pluginNetwork) list() (*cni.List, error) { return p.checked(cni.LoadFirst(p.c.CNI.ConfDir)) }

// assign drops the addresses of a sandbox that needs a new ADD.
func (p pluginNetwork) assign(r *record, _ network, _ func() uint32) error {
	if r.Plugins == nil {
		r.Addr, r.Addr6 = netip.Addr{}, netip.Addr{}
	}
	return nil
}

func (pluginNetwork) setUpPod(*netlink.Handle, record, network) error { return nil }
func (pluginNetwork) setUpHost(record, network) error                 { return nil }
func (pluginNetwork) prepare(l cni.List, _ record) (cni.List, error)  { return l, nil }
func (pluginNetwork) lacksIPv6(record) bool                           { return false }

// accept takes the first address of each family.
func (p pluginNetwork) accept(r *record, result cni.Result) error {
	for _, addr := range result.IPs {
		if own := clusternet.Select(clusternet.FamilyOf(addr), &r.Addr, &r.Addr6); !own.IsValid() && addr.IsGlobalUnicast() {
			*own = addr
		}
	}
	if !r.Addr.IsValid() {
		return fmt.Errorf("the CNI plugins returned the addresses %v for %s, and pods without IPv4 are not supported: add an IPv4 range to the configuration in %s", result.IPs, podLink, p.c.CNI.ConfDir)
	}
	return p.inPod(r.Spec.ID, func(pod *netlink.Handle) error {
		eth, err := pod.LinkByName(podLink)
		if err != nil {
			return fmt.Errorf("the CNI plugins reported success, but the pod has no interface %s: %w", podLink, err)
		}
		if slices.Contains([]string{"macvlan", "ipvlan", "vlan", "device"}, eth.Type()) && !p.c.CNI.NoServiceRoutes {
			r.Plugins.Warning = fmt.Sprintf("%s has the type %s, so its traffic can bypass the host, and with it cluster IPs and the cluster DNS: "+
				"use a plugin such as bridge or ptp, and attach this network as an additional one", podLink, eth.Type())
		}
		if eth.Type() != "veth" {
			return nil
		}
		if peer, err := p.host.LinkByIndex(eth.Attrs().ParentIndex); err == nil && peer.Type() == "veth" && peer.Attrs().ParentIndex == eth.Attrs().Index {
			r.Plugins.HostLink = peer.Attrs().Index
		}
		return nil
	})
}

// connected checks only that the host's end of a veth pair exists. The rest is up to the plugins.
func (p pluginNetwork) connected(r record) bool {
	if r.Plugins == nil || r.Plugins.HostLink == 0 {
		return r.Plugins != nil
	}
	_, err := p.host.LinkByIndex(r.Plugins.HostLink)
	return !isLinkNotFound(err)
}
