// Package restarts coordinates the operations that restart agents, so that they exclude each other and
// keep the quorum. It derives their progress from the cluster state, so there is no lock to leak.
//
// An operation that can be refused calls [Status.Conflict] before it begins. Two can still begin at the
// same moment, so each node also calls [Status.Blocker] before it restarts.
package restarts

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/meshstate"
)

// Operation restarts the agents in turn. Its value is its name in messages.
type Operation string

// The operations.
const (
	Upgrade    Operation = "an upgrade"
	WireGuard  Operation = "turning WireGuard on or off"
	IPv6       Operation = "turning IPv6 on"
	Kubernetes Operation = "the switch to a newer Kubernetes version"
)

// Operations lists all operations. If several are in progress, the earlier one goes first.
var Operations = []Operation{Upgrade, WireGuard, IPv6, Kubernetes}

// Resources are those on which a [Status] depends.
var Resources = []string{"nodes", features.Holder.Resource, troupev1.Meshes, troupev1.ClusterNetworks}

// Status is the progress of all operations.
type Status struct {
	pending map[Operation][]string // the nodes that each operation waits for
	servers []string
	down    map[string]bool
}

// Read returns the status in state.
func Read(state *journal.State) Status {
	s := Status{pending: map[Operation][]string{}, down: map[string]bool{}}
	required := kubeversion.Required(features.Enabled(state))
	for _, n := range journal.ListOrSkip[*corev1.Node](state, "") { // discovery reports a Node that cannot be decoded
		if n.Annotations[api.JournalAnnotation] != "" {
			s.servers = append(s.servers, n.Name)
		}
		if isDown(n) { // its trial, if any, has timed out
			s.down[n.Name] = true
			continue
		}
		if liveness.UpgradeTimeout(n) > 0 {
			s.pending[Upgrade] = append(s.pending[Upgrade], n.Name)
		}
		if kubeversion.Precedes(n.Annotations[kubeversion.Annotation], required) {
			s.pending[Kubernetes] = append(s.pending[Kubernetes], n.Name)
		}
	}
	topology := meshstate.Read(state)
	s.pending[WireGuard] = topology.Waiting()
	switch {
	case topology.Phase == troupev1.MeshOn: // a node that is down joins the mesh when it returns
		s.pending[WireGuard] = slices.DeleteFunc(s.pending[WireGuard], s.Down)
	case topology.Phase == troupev1.MeshPreparing && len(s.pending[WireGuard]) == 0: // the restarts are about to begin
		s.pending[WireGuard] = s.servers
	}
	// An object that cannot be decoded restarts no agent.
	if network := journal.GetOrSkip[*troupev1.ClusterNetwork](state, "", troupev1.ClusterNetworkName); network != nil {
		s.pending[IPv6] = network.Spec.Restarting
	}
	return s
}

// isDown also reads the taints, because a worker node does not receive the conditions of other nodes.
func isDown(n *corev1.Node) bool {
	tainted := slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeUnreachable })
	return tainted || nodecondition.IsUnreachable(n) || liveness.FaultOf(n).OfDisk()
}

// Down reports whether a node is unreachable or cannot write to its disk.
func (s Status) Down(node string) bool { return s.down[node] }

// WaitsFor reports whether op is in progress and waits for a node.
func (s Status) WaitsFor(op Operation, node string) bool { return slices.Contains(s.pending[op], node) }

// HasTurn reports whether node is the first for which op waits, and nothing blocks its restart.
func (s Status) HasTurn(op Operation, node string) bool {
	return slices.Index(s.pending[op], node) == 0 && s.Blocker(op, node) == nil
}

// BusyError means that an operation is in progress, and waits for Node.
type BusyError struct {
	Operation Operation
	Node      string
}

func (e BusyError) Error() string {
	return fmt.Sprintf("%s is in progress, and waits for node %s: try again when that has finished", e.Operation, e.Node)
}

// QuorumError means that no other server can restart while the server Down is down.
type QuorumError struct{ Down string }

func (e QuorumError) Error() string {
	return fmt.Sprintf("server %s is down, so restarting another would cost the quorum: start it, or delete its Node if it is permanently lost", e.Down)
}

// Conflict returns a [BusyError] if an operation other than op is in progress. An unfinished change of the
// mesh can always be reversed: that repairs one that has stalled, for which the others may be waiting.
func (s Status) Conflict(op Operation) error {
	if op == WireGuard && s.busy(WireGuard) != nil {
		return nil
	}
	return s.firstBusy(slices.DeleteFunc(slices.Clone(Operations), func(other Operation) bool { return other == op }))
}

func (s Status) firstBusy(operations []Operation) error {
	for _, op := range operations {
		if err := s.busy(op); err != nil {
			return err
		}
	}
	return nil
}

// busy ignores nodes that are down, which have no agent to restart and may never return.
func (s Status) busy(op Operation) error {
	for _, node := range s.pending[op] {
		if !s.down[node] {
			return BusyError{op, node}
		}
	}
	return nil
}

// Blocker returns a [BusyError] or a [QuorumError] if a node must not restart for op now. One or two
// servers have no quorum during any restart, so they need only be up.
func (s Status) Blocker(op Operation, node string) error {
	if err := s.firstBusy(Operations[:slices.Index(Operations, op)]); err != nil || !slices.Contains(s.servers, node) {
		return err
	}
	var down []string
	for _, other := range s.servers {
		switch {
		case other == node:
		case s.WaitsFor(Upgrade, other):
			return BusyError{Upgrade, other}
		case s.down[other]:
			down = append(down, other)
		}
	}
	if remaining := len(s.servers) - len(down) - 1; len(down) > 0 && 2*remaining <= len(s.servers) {
		return QuorumError{down[0]}
	}
	return nil
}
