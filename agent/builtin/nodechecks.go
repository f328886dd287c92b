package builtin

import (
	"net/http"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/nodechecks"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/nodechecker"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/apiserver/reasons/rules"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/netproxy/route"
)

// NodeChecks declares the feature that taints nodes which cannot start containers or are cut off from the pod network.
func NodeChecks(agents nodecheck.Agents) agent.Feature {
	return agent.Feature{
		Gates: []features.Feature{features.NodeChecks},
		Rules: rules.NodeChecks(),
		Control: func(d actors.ControlDeps) []supervise.Node {
			decider := nodechecks.New(nodechecks.Config{Hub: d.Journal.Hub(), Agents: agents, Leader: d.Node, Disabled: d.NoEscalation, CNI: d.CNI})
			return []supervise.Node{supervise.Leaf("nodechecks", "taints nodes that cannot start containers or are cut off from the pod network",
				reconcile.New(d.Reconciler(), decider, nodechecks.Resources...))}
		},
	}
}

func (h Host) nodeChecks() agent.Feature {
	checker := &nodechecker.Checker{
		Node:          h.Agent.Node,
		Log:           h.Agent.Log,
		GetNode:       func(name string) *corev1.Node { return journal.GetOrSkip[*corev1.Node](h.Agent.Replica(), "", name) },
		TestContainer: h.TestContainer,
		CPUWait:       hang.CPUWait,
		Responds:      route.Responds,
		Transport:     h.Peers.Transport,
		FromLeader: func(r *http.Request) bool {
			sender := h.Peers.Sender(r)
			return sender != "" && sender == h.Agent.Leader()
		},
	}
	f := NodeChecks(checker)
	f.ServePeers = checker.Serve
	return f
}
