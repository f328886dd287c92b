package compose

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// warnOfPortDifferences reports where a service's ports do not respond although they would in Docker. It does so
// only in the run that causes the difference.
func (u *up) warnOfPortDifferences(s convert.Service) {
	live := u.existing[keyOf(s.Workload)]
	hadLoopback := live != nil && hasLoopbackPorts(live)
	hasLoopback := hasLoopbackPorts(s.Workload)
	published := publishedServiceOf(s.Workload)
	if indexByKey(s.Objects)[published] == nil {
		canMove := len(u.nodes) > 1 && preferredNode(s.Workload) != ""
		if canMove && hasLoopback && !hadLoopback {
			u.warn("service %q responds at 127.0.0.1 only on the node that runs it: if it must respond here after a move, publish the port without an address", s.Name)
		}
		return
	}
	isNew := u.existing[published] == nil
	expectsLoopback := u.node != "" && (isNew || hadLoopback)
	if expectsLoopback && !hasLoopback {
		u.warn("service %q does not respond at localhost, which needs live bind mounts, one replica and no sleep: connect to a node's address", s.Name)
	}
	if isNew && slices.ContainsFunc(u.nodes, hasIPv6Address) {
		u.warn("service %q publishes its ports only with IPv4: for IPv6, use x-troupe.host, or publish them at a node's IPv6 address", s.Name)
	}
}

func publishedServiceOf(workload *object) key {
	return key{kindService, workload.GetName() + composelabels.PublishedSuffix}
}

func hasLoopbackPorts(workload *object) bool {
	return slices.ContainsFunc(podPorts(templateOf(workload).Spec, "", ""), func(p hostPort) bool { return p.address.IsLoopback() })
}

func hasIPv6Address(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool { return strings.Contains(a.Address, ":") })
}
