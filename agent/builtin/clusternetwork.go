package builtin

import (
	"context"
	"net/netip"

	"github.com/troupe-sh/troupe/actors"
	controller "github.com/troupe-sh/troupe/actors/control/clusternetwork"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/clusternetwork"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/feed"
)

// ClusterNetwork declares how the nodes share the IPv6 ranges and the source of the pod network.
func ClusterNetwork() agent.Feature {
	return agent.Feature{
		Feed:            feed.Selector{Shared: []string{troupev1.ClusterNetworks}},
		NodeAnnotations: []string{clusternet.Annotation},
		Control: func(d actors.ControlDeps) []supervise.Node {
			decider := controller.New(d.Journal.Hub(), d.Pods)
			return []supervise.Node{supervise.Leaf("clusternetwork", "turns IPv6 on, one node after another", reconcile.New(d.Reconciler(), decider, controller.Resources...))}
		},
	}
}

func (h Host) clusterNetwork() agent.Feature {
	f := ClusterNetwork()
	a, s := h.Agent, h.Settings
	server := a.Journal != nil
	f.Services = []lifecycle.Service{{Name: "cluster-network", Purpose: "publishes and follows the cluster's network options", Run: func(ctx context.Context) error {
		return clusternetwork.Node{
			Name: s.Name, Pods4: s.Pods, Running: s.Network, Wanted: s.NetworkOptions(), Server: server,
			Hub: a.Replica(), Verify: a.Verify, Commit: a.Asker().Commit, Save: h.SaveNetwork, Exit: h.Exit,
		}.Run(ctx)
	}}}
	// As with IPv4, other hosts reach a single node only if its settings name an address for them.
	externallyReachable := h.Cluster != "" || len(s.ExtraSANs()) > 0
	if server && s.Network.DualStack() && externallyReachable {
		f.Services = append(f.Services, lifecycle.Service{Name: "api-ipv6", Purpose: "serves the API at the node's IPv6 address, if it has one", Run: func(ctx context.Context) error {
			return clusternetwork.ServeIPv6(ctx, a.Replica(), s.Name, func(ctx context.Context, address netip.Addr) error { return h.ServeAPI(ctx, s.WithPort(address)) })
		}})
	}
	return f
}
