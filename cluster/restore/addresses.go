package restore

import (
	"fmt"
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// checkIPv6Ranges refuses a dual-stack snapshot unless this cluster has the same IPv6 ranges.
func (h Here) checkIPv6Ranges(saved *journal.State) error {
	network, err := journal.Get[*troupev1.ClusterNetwork](saved, "", troupev1.ClusterNetworkName)
	if err != nil || network == nil {
		return err
	}
	was := network.Spec.Options()
	sameRanges := was.Pods6 == h.Network.Pods6 && was.Services6 == h.Network.Services6
	switch {
	case !was.DualStack(), sameRanges:
		return nil
	case !h.Network.DualStack():
		return fmt.Errorf(`the snapshot is of a dual-stack cluster, and this cluster has no IPv6 ranges: run "troupe up" with %s added to --pod-cidr and %s added to --service-cidr, and restore again`, was.Pods6, was.Services6)
	default:
		return fmt.Errorf("the snapshot has the IPv6 ranges %s and %s, but this cluster has %s and %s, which cannot change: restore it on a new node that is started with the snapshot's ranges",
			was.Pods6, was.Services6, h.Network.Pods6, h.Network.Services6)
	}
}

// checkAddresses refuses a snapshot with cluster IPs that this cluster would not serve.
func (h Here) checkAddresses(saved *journal.State) error {
	if err := h.checkIPv6Ranges(saved); err != nil {
		return err
	}
	services, err := journal.List[*corev1.Service](saved, "")
	if err != nil {
		return err
	}
	for _, service := range services {
		for _, ip := range service.Spec.ClusterIPs {
			addr, err := netip.ParseAddr(ip)
			if err != nil {
				continue // "None", in a headless Service
			}
			if !h.Services.Contains(addr) && !h.Network.Services6.Contains(addr) {
				return fmt.Errorf("service %s/%s in the snapshot has the IP %s, which is outside this cluster's service CIDR %s: restore it on a new cluster that has the --service-cidr that the snapshot was saved with; only if this cluster has nothing to keep, delete it with \"troupe down --purge\" and start it again with that flag",
					service.Namespace, service.Name, ip, h.Services)
			}
		}
	}
	return nil
}
