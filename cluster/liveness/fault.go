package liveness

import (
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/nodecondition"
)

// The reasons of the Ready condition of a node that sends heartbeats but has a [Fault].
const (
	// DataDirectoryFailed means that writes to the data directory fail, or have hung for minutes.
	DataDirectoryFailed = "DataDirectoryFailed"
	// DataDirectoryStalled means that a write to the data directory has not returned.
	DataDirectoryStalled = "DataDirectoryStalled"
	// UnreachableFromLeader means that the node receives no responses to its heartbeats.
	UnreachableFromLeader = "UnreachableFromLeader"
	// ReplicaStale means that the node receives no changes of the cluster state.
	ReplicaStale = "ReplicaStale"
)

// Fault is a problem that keeps a node from maintaining its own Node object. The node reports
// it in its heartbeats, and the leader writes the condition. The zero value is no fault.
type Fault struct {
	Reason string
	Detail string // the error, if there is one
}

// OfDisk reports whether the fault concerns the data directory.
func (f Fault) OfDisk() bool {
	return f.Reason == DataDirectoryFailed || f.Reason == DataDirectoryStalled
}

// Message returns the cause and the next step. It is empty for an unknown reason.
func (f Fault) Message() string {
	var cause, advice string
	switch f.Reason {
	case DataDirectoryFailed:
		cause, advice = "the node's data directory has failed", "check its disk and kernel log, repair the file system, and reboot the node"
	case DataDirectoryStalled:
		cause, advice = "writes to the node's data directory have stalled", "check its disk and kernel log"
	case UnreachableFromLeader:
		cause, advice = "the leader receives the node's heartbeats but cannot connect to it", "check its --advertise address, and allow inbound TCP to its agent's ports (7420 and 7421 by default)"
	case ReplicaStale:
		cause, advice = "the node receives no changes from the control plane", "allow TCP between it and the servers on the agent's port (7420 by default), and check its agent's log"
	default:
		return ""
	}
	if f.Detail != "" {
		cause += " (" + f.Detail + ")"
	}
	return cause + ": " + advice
}

// FaultOf returns the fault for which the leader has marked a node NotReady, without its detail.
func FaultOf(n *corev1.Node) Fault {
	c := nodecondition.Ready(n)
	f := Fault{Reason: c.Reason}
	knownReason := f.Message() != ""
	if c.Status == corev1.ConditionFalse && knownReason {
		return f
	}
	return Fault{}
}

// Fenced reports whether a node is denied its lease, the permission to run at-most-once pods, although it
// sends heartbeats. It reads the stored Ready condition. So a cluster that cannot write, and therefore
// could not replace those pods, fences no node.
func Fenced(n *corev1.Node) bool {
	reason := FaultOf(n).Reason
	return reason == DataDirectoryFailed || reason == UnreachableFromLeader
}

// Local is what a node knows of its own heartbeats. It is safe for concurrent use.
type Local struct {
	responses atomic.Uint64
	fault     atomic.Value
}

// Responded records a leader's response to a heartbeat, however late.
func (l *Local) Responded() { l.responses.Add(1) }

// Responses returns the number of calls of Responded.
func (l *Local) Responses() uint64 { return l.responses.Load() }

// SetFault records the fault that the latest heartbeat has reported.
func (l *Local) SetFault(f Fault) { l.fault.Store(f) }

// Fault returns the fault that the latest heartbeat has reported. A nil Local has none.
func (l *Local) Fault() (f Fault) {
	if l != nil {
		f, _ = l.fault.Load().(Fault)
	}
	return f
}

// Problem explains on the node itself why it is not a working member of its cluster, or is
// empty. It omits the fault's detail, because unauthenticated clients can read it.
func (l *Local) Problem() string {
	f := Fault{Reason: l.Fault().Reason}
	if !f.OfDisk() && (f.Reason == UnreachableFromLeader || l.Responses() == 0) {
		return "no leader responds to this node's heartbeats: check that a quorum of the servers is running, that the clocks agree, " +
			"and that the agents' TCP ports (7420 and 7421 by default) are open in both directions, or else that WireGuard has a path (see the agent's log)"
	}
	return f.Message()
}
