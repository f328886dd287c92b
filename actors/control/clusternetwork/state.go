// Package clusternetwork turns IPv6 on in a running cluster. Once the ClusterNetwork object has IPv6
// ranges, it has the agents restart in turn, and then appends an IPv6 pod CIDR to every Node. The
// Decider runs in the control loop of package reconcile.
package clusternetwork

import (
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Key is the key of the ClusterNetwork object.
var Key = api.Key{Resource: troupev1.ClusterNetworks, Name: troupev1.ClusterNetworkName}

// Resources are those that the decider follows.
var Resources = []string{troupev1.ClusterNetworks, "nodes"}

const (
	// Once all servers have restarted, one in workerShare nodes may restart concurrently.
	workerShare = 10
	// commitMax is the number of Nodes in one commit.
	commitMax = 100
)

// New returns the constructor of the decider. pods4 is the cluster's IPv4 pod range.
func New(hub *journal.Hub, pods4 netip.Prefix) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, pods4: pods4} }
}

type state struct {
	hub   *journal.Hub // this node's replica of the cluster state
	pods4 netip.Prefix
	// settled is the version of the ClusterNetwork object with which every Node of a multi-node cluster
	// had IPv6. A Node that is created later has it from the start, so the Nodes are not read again.
	settled string
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(time.Time) (d reconcile.Decision) {
	network := journal.MustLookup[*troupev1.ClusterNetwork](s.hub, Key)
	if network == nil || network.Spec.PodCIDR6 == "" || network.ResourceVersion == s.settled {
		return d
	}
	nodes := journal.MustList[*corev1.Node](s.hub, "")
	if next := nodesToRestart(nodes, network.Spec.Restarting); !slices.Equal(next, network.Spec.Restarting) {
		updated := network.DeepCopyObject().(*troupev1.ClusterNetwork)
		updated.Spec.Restarting = next
		d.Changes = append(d.Changes, command.Replace(network, updated))
		return d
	}
	if len(network.Spec.Restarting) > 0 {
		return d
	}
	mapping := clusternet.Mapping{Pods4: s.pods4, Pods6: network.Spec.Options().Pods6}
	for _, n := range nodes {
		cidr := mapping.Prefix(clusternet.IPv4.PodCIDR(n))
		if cidr.IsValid() && cidr != clusternet.IPv6.PodCIDR(n) && len(d.Changes) < commitMax {
			updated := n.DeepCopy()
			updated.Spec.PodCIDRs = []string{n.Spec.PodCIDR, cidr.String()}
			d.Changes = append(d.Changes, command.Replace(n, updated))
		}
	}
	// A single node gets other pod CIDRs when it is started with another range.
	if len(d.Changes) == 0 && len(nodes) > 1 && !slices.ContainsFunc(nodes, lacksIPv6) {
		s.settled = network.ResourceVersion
	}
	return d
}

// lacksIPv6 reports whether a Node has an agent that was started without the IPv6 ranges.
func lacksIPv6(n *corev1.Node) bool {
	hasAgent := len(n.Status.DeclaredFeatures) > 0
	return hasAgent && !clusternet.OfNode(n).IPv6
}

func isServer(n *corev1.Node) bool { return n.Annotations[api.JournalAnnotation] != "" }

// nodesToRestart returns the sorted names of the nodes whose turn it is; current had their turn until now.
// Servers restart first, one at a time. A node that is down is skipped until it returns. A server that
// does not return from its turn holds up all others, because the next one could cost the quorum.
func nodesToRestart(nodes []*corev1.Node, current []string) (next []string) {
	var servers, workers []string
	for _, n := range nodes {
		switch hasTurn := slices.Contains(current, n.Name); {
		case !lacksIPv6(n): // needs no restart
		case hasTurn && isServer(n):
			return []string{n.Name}
		case nodecondition.IsUnreachable(n):
		case hasTurn:
			next = append(next, n.Name)
		case isServer(n):
			servers = append(servers, n.Name)
		default:
			workers = append(workers, n.Name)
		}
	}
	if len(servers) > 0 && len(next) == 0 {
		return []string{slices.Min(servers)}
	}
	slices.Sort(workers)
	maxConcurrent := max(len(nodes)/workerShare, 1)
	free := max(maxConcurrent-len(next), 0)
	next = append(next, workers[:min(free, len(workers))]...)
	slices.Sort(next)
	return next
}
