package rules

import (
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/restarts"
	"github.com/troupe-sh/troupe/messages"
)

// AgentRestarts returns the rule that finds the operations that restart a node's agent, and what holds them up.
func AgentRestarts() []rule.Rule { return []rule.Rule{rule.Cheap(rule.Find, pendingRestarts)} }

func pendingRestarts(v view.View, n *corev1.Node) (found []rule.Finding) {
	status := view.Once(v, "agent restarts", func() restarts.Status { return restarts.Read(v.Snapshot()) })
	for _, op := range restarts.Operations {
		if status.WaitsFor(op, n.Name) {
			cause := why.Of(string(op), explainAgentRestart(status, op, n.Name))
			found = append(found, rule.Causes(rule.But(cause.Code, "a planned restart of its agent has not finished"), cause)...)
		}
	}
	return found
}

func explainAgentRestart(status restarts.Status, op restarts.Operation, node string) *messages.Reason {
	blocker := status.Blocker(op, node)
	quorum, needsQuorum := errors.AsType[restarts.QuorumError](blocker)
	other, busy := errors.AsType[restarts.BusyError](blocker)
	switch {
	case op == restarts.Upgrade:
		return why.Waiting(catalog.AgentRestartPending, "is on probation: the node keeps the release or rolls it back by itself")
	case status.Down(node):
		return why.Warn(why.Stuck(catalog.AgentRestartBlocked, "cannot continue without this node: start it, or delete its Node if it is permanently lost"))
	case needsQuorum:
		return why.Warn(why.Stuck(catalog.AgentRestartBlocked, "would cost the quorum while server %s is down: start that server, or delete its Node if it is permanently lost", view.NodeKey(quorum.Down)))
	case busy:
		return why.Waiting(catalog.AgentRestartPending, "waits until %s has finished on node %s", string(other.Operation), view.NodeKey(other.Node))
	}
	return why.Waiting(catalog.AgentRestartPending, "is in progress, and waits for this node")
}
