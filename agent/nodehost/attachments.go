package nodehost

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/policyset"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/netattach"
)

// checkAttached returns an error if a pod's additional interface has an address that the cluster uses.
func (n *Node) checkAttached(pod container.Pod, a container.Attached) (err error) {
	hub := n.Replica.Hub()
	reserved := netattach.Reserved{Nodes: journal.MustList[*corev1.Node](hub, ""), Ranges: n.Agent.Ranges()}
	if n.Settings.Network.CNI { // the plugins can allocate further interfaces from the pod range
		reserved.Ranges.Pods, reserved.Ranges.Pods6 = netip.Prefix{}, netip.Prefix{}
	}
	exempt := policyset.ExemptNamespaces(reconcile.Lookup(hub)(policyset.ExemptHolder))
	if !slices.Contains(exempt, pod.Namespace) { // an exempt pod can be the network's router
		if reserved.Gateways, err = host.DefaultGateways(); err != nil {
			return err
		}
	}
	if reserved.Neighbours, err = host.Neighbours(); err != nil {
		return err
	}
	return reserved.Check(a)
}
