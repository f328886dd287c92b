package reasons

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/restarts"
	"github.com/troupe-sh/troupe/messages"
)

// AgentRestarts adds to a node the operations that restart its agent, and what holds them up.
func AgentRestarts() Explainer {
	return Explainer{
		refine: func(d *diagnosis, _ context.Context, r *messages.Reason, o api.Object) {
			if causes := d.pendingRestarts(o); len(causes) > 0 {
				addProblem(r, why.Code(causes[0].Code), "a planned restart of its agent has not finished", causes...)
			}
		},
		suspects: func(q *inquiry) func(api.Object) bool {
			return func(o api.Object) bool { return len(q.pendingRestarts(o)) > 0 }
		},
	}
}

func (q *inquiry) pendingRestarts(o api.Object) (causes []*messages.Reason) {
	n, ok := o.(*corev1.Node)
	if !ok {
		return nil
	}
	status := q.agentRestarts()
	for _, op := range restarts.Operations {
		if status.WaitsFor(op, n.Name) {
			causes = append(causes, why.Of(string(op), explainAgentRestart(status, op, n.Name)))
		}
	}
	return causes
}

func explainAgentRestart(status restarts.Status, op restarts.Operation, node string) *messages.Reason {
	blocker := status.Blocker(op, node)
	quorum, needsQuorum := errors.AsType[restarts.QuorumError](blocker)
	other, busy := errors.AsType[restarts.BusyError](blocker)
	switch {
	case op == restarts.Upgrade:
		return why.Waiting("AgentRestartPending", "is on trial: the node keeps the release or rolls it back by itself")
	case status.Down(node):
		return why.Warn(why.Stuck("AgentRestartBlocked", "cannot continue without this node: start it, or delete its Node"))
	case needsQuorum:
		return why.Warn(why.Stuck("AgentRestartBlocked", "would cost the quorum while server %s is down: start that server, or delete its Node", nodeKey(quorum.Down)))
	case busy:
		return why.Waiting("AgentRestartPending", "waits until %s has finished on node %s", string(other.Operation), nodeKey(other.Node))
	}
	return why.Waiting("AgentRestartPending", "is in progress, and waits for this node")
}
