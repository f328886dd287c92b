package sandbox

import (
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// defaultMTU is that of the link of the host's IPv4 default route.
func (s *Store) defaultMTU() (int, error) {
	routes, err := s.host.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Dst: nil}, netlink.RT_FILTER_DST)
	if err != nil {
		return 0, err
	}
	for _, r := range routes {
		if link, err := s.host.LinkByIndex(r.LinkIndex); err == nil && r.LinkIndex > 0 {
			return link.Attrs().MTU, nil
		}
	}
	return 1500, nil // Ethernet's MTU
}

// limitMTU applies a new MTU to the pods that are running. oldMTU is the previous one, or 0.
//
// It sets the MTU of a pod's routes and not of its link, which would drop the larger packets
// that the peers of open connections keep sending. A pod that fails still has path MTU discovery.
func (s *Store) limitMTU(mtu, oldMTU int) {
	n := s.network()
	pinned, _ := os.ReadDir(s.pinsDir()) // it is missing until the first pod
	for _, entry := range pinned {
		link, err := s.host.LinkByName(HostLink(entry.Name()))
		if err != nil {
			continue
		}
		needsLimit := link.Attrs().MTU > mtu
		hadLimit := oldMTU != 0 && link.Attrs().MTU > oldMTU
		if !needsLimit && !hadLimit {
			continue
		}
		limit := mtu
		if !needsLimit {
			limit = 0 // removes the earlier limit
		}
		err = s.inPod(entry.Name(), func(pod *netlink.Handle) error { return setRouteMTU(pod, n, limit) })
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.config.Log.Warn("cannot change the MTU of a running pod", "pod_uid", entry.Name(), "mtu", mtu, "error", err)
		}
	}
}

// setRouteMTU changes the default route and those to the cluster's ranges. It leaves a route alone that
// the pod has replaced, as VPN clients do, or that an additional interface has taken over.
func setRouteMTU(pod *netlink.Handle, n network, mtu int) error {
	for _, f := range n.families() {
		defaultRoute := netip.PrefixFrom(f.Unspecified(), 0)
		for _, to := range append(n.clusterRanges(f), defaultRoute) {
			routes, err := pod.RouteListFiltered(netlinkFamily(f), &netlink.Route{Dst: ipNet(to)}, netlink.RT_FILTER_DST)
			if err != nil {
				return err
			}
			i := slices.IndexFunc(routes, func(r netlink.Route) bool { return r.Gw.Equal(podGateway(f).AsSlice()) })
			shadowed := i > 0 && routes[i-1].Priority == routes[i].Priority // the kernel would replace the earlier route
			if i < 0 || routes[i].MTU == mtu || shadowed {
				continue
			}
			routes[i].MTU = mtu
			routes[i].Flags &^= unix.RTNH_F_LINKDOWN // the kernel reports this flag, but rejects it in a request
			if err := pod.RouteReplace(&routes[i]); err != nil {
				return err
			}
		}
	}
	return nil
}
