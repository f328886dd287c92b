package compose

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// homes returns what the existing services have from the node on which they were started.
func (u *up) homes(o convert.Options) map[string]convert.Home {
	homes := map[string]convert.Home{}
	for _, workload := range ofKind(u.owned, kindDeployment, kindJob) {
		home := convert.Home{Node: cmp.Or(preferredNode(workload), o.Node), Address: o.NodeAddress}
		lacksLocalhost := u.existing[publishedServiceOf(workload)] != nil && !hasLoopbackPorts(workload)
		startedElsewhere := hasLoopbackPorts(workload) && preferredNode(workload) == "" && pinnedNode(workload) == ""
		if lacksLocalhost || startedElsewhere {
			home.Node = ""
		}
		for _, alias := range templateOf(workload).Spec.HostAliases {
			if u.isNodeAddress(alias.IP) && u.usesGateway(workload.GetName(), alias.Hostnames) {
				home.Address = alias.IP
			}
		}
		homes[workload.GetName()] = home
	}
	return homes
}

func (u *up) isNodeAddress(ip string) bool {
	return slices.ContainsFunc(u.nodes, func(n *corev1.Node) bool {
		return slices.Contains(n.Status.Addresses, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: ip})
	})
}

// usesGateway reports whether a workload's service maps one of the host names to "host-gateway".
func (u *up) usesGateway(workload string, hostnames []string) bool {
	for _, config := range u.file.Services {
		for name, addresses := range config.ExtraHosts {
			if convert.Name(config.Name) == workload && slices.Contains(addresses, "host-gateway") && slices.Contains(hostnames, strings.ToLower(name)) {
				return true
			}
		}
	}
	return false
}
