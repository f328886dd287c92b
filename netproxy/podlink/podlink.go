// Package podlink checks whether the traffic of a pod interface that a CNI plugin has created passes
// the node's packet filter, and finds the host's end of that interface. It also exempts interfaces of the built-in
// network from the source check.
package podlink

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/policyset"
)

// unsupportedNetworkAdvice is the next step for a network on which the built-in policies cannot work.
const unsupportedNetworkAdvice = "use the bridge or ptp plugin, or a plugin that enforces policies itself together with --network-policies=false"

// Inspector inspects pods from the network namespace of the calling thread.
type Inspector struct {
	// Namespace returns the path of a sandbox's network namespace.
	Namespace func(sandbox string) string
}

// Inspect implements [netproxy.LinkFilter]. Its errors name no pod, because they are reported for the node.
func (i Inspector) Inspect(_ context.Context, sandbox string, addrs [2]netip.Addr) (policyset.Link, error) {
	ns, err := netns.GetFromPath(i.Namespace(sandbox))
	if err != nil {
		return policyset.Link{}, fmt.Errorf("open a pod's network namespace: %w", err)
	}
	defer ns.Close()
	podEnd, podAddrs, err := linkWith(ns, addrs[clusternet.IPv4])
	if err != nil {
		return policyset.Link{}, err
	}
	link, err := hostEnd(ns, podEnd)
	if err != nil {
		return policyset.Link{}, err
	}
	found := policyset.Link{Name: link.Attrs().Name, Index: link.Attrs().Index, Bridged: link.Attrs().MasterIndex != 0, Addrs: addrs}
	copy(found.MAC[:], podEnd.Attrs().HardwareAddr)
	found.LinkLocal = linkLocal(podAddrs, found.MAC)
	return found, checkFiltered(link, addrs)
}

// linkLocal returns the oldest IPv6 link-local address of an interface, which the kernel lists last. A new
// interface may have none yet, and will derive it from its MAC address (RFC 4291, appendix A).
func linkLocal(addrs []netlink.Addr, mac [6]byte) netip.Addr {
	for _, a := range slices.Backward(addrs) {
		if addr, _ := netip.AddrFromSlice(a.IP); addr.Unmap().Is6() && addr.IsLinkLocalUnicast() {
			return addr
		}
	}
	return netip.AddrFrom16([16]byte{0xfe, 0x80, 8: mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]})
}

// checkFiltered returns an error if the traffic on the host's end of a pod's interface can bypass the packet filter.
func checkFiltered(link netlink.Link, addrs [2]netip.Addr) (err error) {
	routed := link // the interface to which the host routes the pod's address
	master := link.Attrs().MasterIndex
	if master != 0 {
		if routed, err = netlink.LinkByIndex(master); err != nil {
			return fmt.Errorf("find the bridge of a pod's interface: %w", err)
		}
		if err := checkBridge(routed, addrs); err != nil {
			return err
		}
	}
	routes, err := netlink.RouteGet(addrs[clusternet.IPv4].AsSlice())
	if err != nil || len(routes) == 0 || routes[0].LinkIndex != routed.Attrs().Index { // RouteGet returns the one route that the kernel selects
		return errors.New("the host does not route to pods through their interfaces, so their traffic can bypass its packet filter: " + unsupportedNetworkAdvice)
	}
	filters, _ := netlink.FilterList(link, netlink.HANDLE_MIN_INGRESS) // a kernel without traffic control has none
	if slices.ContainsFunc(filters, func(f netlink.Filter) bool { return f.Type() == "bpf" }) {
		return errors.New("pod interfaces have BPF programs, which can bypass the host's packet filter: " + unsupportedNetworkAdvice)
	}
	return nil
}

// hostEnd returns the peer of a veth interface in a pod's namespace.
func hostEnd(ns netns.NsHandle, podEnd netlink.Link) (netlink.Link, error) {
	if podEnd.Type() != "veth" {
		return nil, fmt.Errorf("pod interfaces of type %s bypass the host's packet filter: %s", podEnd.Type(), unsupportedNetworkAdvice)
	}
	// An index is unique only within a namespace, so the host's link must also point back to the pod.
	peer, peerErr := netlink.LinkByIndex(podEnd.Attrs().ParentIndex)
	id, err := netlink.GetNetNsIdByFd(int(ns))
	paired := peerErr == nil && peer.Type() == "veth" && peer.Attrs().ParentIndex == podEnd.Attrs().Index
	knownNamespace := err == nil && id >= 0
	if !paired || !knownNamespace || peer.Attrs().NetNsID != id {
		return nil, errors.New("pod interfaces lead to another network namespace than the host's: " + unsupportedNetworkAdvice)
	}
	return peer, nil
}

// linkWith returns the interface of a network namespace that has the IPv4 address addr, with all its addresses.
func linkWith(ns netns.NsHandle, addr netip.Addr) (netlink.Link, []netlink.Addr, error) {
	var statfs unix.Statfs_t
	if err := unix.Fstatfs(int(ns), &statfs); err == nil && statfs.Type != unix.NSFS_MAGIC {
		return nil, nil, fmt.Errorf("the pod's network namespace is not mounted: %w", fs.ErrNotExist)
	}
	pod, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		return nil, nil, fmt.Errorf("enter a pod's network namespace: %w", err)
	}
	defer pod.Close()
	addrs, err := pod.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, nil, fmt.Errorf("list a pod's addresses: %w", err)
	}
	i := slices.IndexFunc(addrs, func(a netlink.Addr) bool { return a.IP.Equal(addr.AsSlice()) })
	if i < 0 {
		return nil, nil, fmt.Errorf("no interface of the pod has its address %s: %w", addr, fs.ErrNotExist)
	}
	index := addrs[i].LinkIndex
	link, err := pod.LinkByIndex(index)
	return link, slices.DeleteFunc(addrs, func(a netlink.Addr) bool { return a.LinkIndex != index }), err
}

// checkBridge returns an error unless br_netfilter passes the traffic between the bridge's ports to the packet filter.
func checkBridge(master netlink.Link, addrs [2]netip.Addr) error {
	switch bridge, ok := master.(*netlink.Bridge); {
	case !ok:
		return fmt.Errorf("pods are attached to a device of type %s, which bypasses the host's packet filter: %s", master.Type(), unsupportedNetworkAdvice)
	case bridge.VlanFiltering != nil && *bridge.VlanFiltering:
		return fmt.Errorf("the bridge %s filters VLANs, whose traffic bypasses the host's packet filter: remove \"vlan\" from the CNI configuration", bridge.Name)
	}
	for f, setting := range []string{clusternet.IPv4: "bridge-nf-call-iptables", clusternet.IPv6: "bridge-nf-call-ip6tables"} {
		value, _ := os.ReadFile("/proc/sys/net/bridge/" + setting) // the file is missing without the module
		if addrs[f].IsValid() && strings.TrimSpace(string(value)) != "1" {
			return fmt.Errorf("traffic on the bridge %s bypasses the host's packet filter: run \"modprobe br_netfilter\" and \"sysctl -w net.bridge.%s=1\"", master.Attrs().Name, setting)
		}
	}
	return nil
}
