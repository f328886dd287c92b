// Package liveness defines the heartbeat messages between nodes and the leader, and the
// timeouts for unreachable nodes.
//
// A node sends a [Heartbeat] every second, and the leader responds with [Heard]. The
// response grants a lease. The node may run the containers of at-most-once pods until
// the lease expires, and then its keeper kills them. The node counts the lease from
// when it sent the heartbeat, and the leader from when it responded, each on its own
// monotonic clock. The lease therefore always expires on the node first.
//
// An at-most-once pod must never run on two nodes at the same time. The keeper is a process
// on each node that outlives the agent.
package liveness

import (
	"cmp"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Every is the heartbeat interval. A fifth of it is jitter, so that nodes that start together do not stay in
// step.
const Every = time.Second

// ResponseTimeout is how long a heartbeat waits for its response, also after later heartbeats have been sent. A
// later lease would be nearly expired.
const ResponseTimeout = 10 * time.Second

// Margin is how long the leader waits after a lease has expired, so that the keeper has time to kill the
// containers.
const Margin = 3 * time.Second

type (
	// Heartbeat reports that a node is alive. The node's heartbeat actor sends it to the leader's liveness actor,
	// which responds with a Heard of the same number.
	Heartbeat struct {
		Node   string
		Number uint64 // increases until the heartbeat actor restarts
		Fault  Fault
		// Answer receives the response; nil means the sender. An actor that forwards another node's heartbeat sets it
		// to itself instead of sending a request. Otherwise it would mistake a dead letter response for the failure of
		// one of its other requests.
		Answer *actor.PID
	}

	// Heard is the response to a Heartbeat.
	Heard struct {
		Number uint64
		Epoch  journal.Epoch // of the responding leader
		Lease  time.Duration // counted from when the heartbeat was sent; 0: no lease
	}
)

// Patience holds the timeouts for node failures. A zero field selects its default.
type Patience struct {
	// Silence is how long a node can miss heartbeats before it is no longer ready. The default is 4 s.
	Silence time.Duration
	// Unreachable is how long pods stay on a node with the taint node.kubernetes.io/unreachable, unless they have
	// their own toleration. The default is 250 ms. Kubernetes adds a toleration of 300 s to each pod instead.
	Unreachable time.Duration
	// NotReady is the same for node.kubernetes.io/not-ready, where the node itself reports that it cannot run
	// pods. The default is 30 s: the node is alive, and its containers keep running while the runtime restarts.
	NotReady time.Duration
	// Hold is how long no pods are replaced after many nodes have become unreachable together. The default is 5
	// min.
	Hold time.Duration
	// Lease is how long a node may run at-most-once pods without a heartbeat response. The default is 15 s.
	Lease time.Duration
}

// Filled returns p with defaults for its zero fields.
func (p Patience) Filled() Patience {
	p.Silence = cmp.Or(p.Silence, 4*time.Second)
	p.Unreachable = cmp.Or(p.Unreachable, 250*time.Millisecond)
	p.NotReady = cmp.Or(p.NotReady, 30*time.Second)
	p.Hold = cmp.Or(p.Hold, 5*time.Minute)
	p.Lease = cmp.Or(p.Lease, 15*time.Second)
	return p
}

// LeaseEnded is the annotation of a Node whose lease has certainly expired, so that its at-most-once pods may
// start elsewhere. The value, the time when that was determined, is only informational.
const LeaseEnded = "troupe.sh/lease-ended"

// Fencing tells an administrator how to confirm that nothing runs on an unreachable node.
func Fencing(node string) phrase.Text {
	return phrase.Format("once you have confirmed that the node is powered off, run %s", phrase.AdminCommand("troupe taint nodes "+node+" node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"))
}
