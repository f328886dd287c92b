// Package liveness defines the heartbeat messages between nodes and the leader, and the
// timeouts for unreachable nodes.
//
// A node sends a [Heartbeat] every second, and the leader responds with [Heard]. The
// response grants a lease. The node may run the containers of at-most-once pods until
// the lease expires, and then its keeper kills them. The node counts the lease from
// when it sent the heartbeat, and the leader from when it responded, each on its own
// monotonic clock. The lease therefore always expires on the node first.
package liveness

import (
	"cmp"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Every is how often a machine says that it lives. A fifth of it is left to
// chance, so that machines that start together do not speak together.
const Every = time.Second

// Margin is what a leader waits for after a lease that it has given: the keeper
// has to end the containers meanwhile.
const Margin = 3 * time.Second

type (
	// Heartbeat says that a machine lives. Its actor heartbeat sends it to the
	// leader's actor liveness; the answer is Heard with the same number.
	Heartbeat struct {
		Node   string
		Number uint64 // higher than any before from this life of the actor
		Fault  Fault
		// Answer is who hears the answer; nil: the sender. Who hands on another
		// machine's heartbeat names itself here, and sends no request: it would take
		// word that nobody was there for word of what else it has asked for.
		Answer *actor.PID
	}

	// Heard answers Heartbeat.
	Heard struct {
		Number uint64
		Epoch  journal.Epoch // of the leader that answers
		Lease  time.Duration // from when the heartbeat was sent; 0: none is given
	}
)

// Patience is how long a cluster waits for what. Zero fields are the defaults.
type Patience struct {
	// Silence is how long nothing may be heard of a machine until it counts as
	// not ready; 0: 4 s.
	Silence time.Duration
	// Unreachable is how long pods without a toleration of their own for the
	// taint node.kubernetes.io/unreachable stay bound to a machine that has it;
	// 0: 250 ms. Kubernetes adds a toleration of 300 s to each pod instead.
	Unreachable time.Duration
	// NotReady is the same for node.kubernetes.io/not-ready, of a machine that
	// says itself that it cannot run pods; 0: 30 s. Such a machine lives, and
	// what runs there runs on while its container runtime starts again.
	NotReady time.Duration
	// Hold is how long nothing is replaced after many machines have become silent
	// at once; 0: 5 min.
	Hold time.Duration
	// Lease is how long a machine may run at-most-once pods without being heard;
	// 0: 15 s.
	Lease time.Duration
}

// Filled is p with its defaults.
func (p Patience) Filled() Patience {
	p.Silence = cmp.Or(p.Silence, 4*time.Second)
	p.Unreachable = cmp.Or(p.Unreachable, 250*time.Millisecond)
	p.NotReady = cmp.Or(p.NotReady, 30*time.Second)
	p.Hold = cmp.Or(p.Hold, 5*time.Minute)
	p.Lease = cmp.Or(p.Lease, 15*time.Second)
	return p
}

// LeaseEnded is the annotation of a Node whose machine can have no lease any
// more: what may run once at most, and ran there, may run elsewhere. Its value
// is when that was found, for people.
const LeaseEnded = "troupe.sh/lease-ended"

// Fencing tells an operator how to vouch that nothing runs on a silent machine.
func Fencing(node string) phrase.Text {
	return phrase.Format("once you have confirmed that the node is powered off, run %s", phrase.AdminCommand("troupe taint nodes "+node+" node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"))
}
