package membership

import (
	"github.com/asynkron/protoactor-go/actor"
	"github.com/asynkron/protoactor-go/cluster"
)

// The kinds of protoactor cluster identities, which name a destination without its address.
const (
	Control = "control" // any actor of the control tree; resolves to the leader
	Machine = "machine" // a node, by name
)

// lookup resolves an identity to the gate of the node that hosts it: the actor that receives all messages from
// other nodes. Unlike protoactor's own lookups it never activates an actor, so no identity can run twice.
type lookup struct{ membership *Membership }

// Get implements [cluster.IdentityLookup].
func (l lookup) Get(i *cluster.ClusterIdentity) *actor.PID {
	node := i.GetIdentity()
	switch i.GetKind() {
	case Control:
		node = l.membership.config.Leader()
	case Machine: // the identity is the node name
	default:
		return nil
	}
	if node == "" {
		return nil
	}
	address := l.membership.address(node)
	peer, isConnected := l.membership.outboundPeer(address)
	wrongPeer := isConnected && peer.Node != node
	if address == "" || wrongPeer {
		return nil
	}
	return actor.NewPID(address, l.membership.config.Gate)
}

// RemovePid implements [cluster.IdentityLookup]. There is no cache to remove it from.
func (lookup) RemovePid(*cluster.ClusterIdentity, *actor.PID) {}

// Setup implements [cluster.IdentityLookup].
func (lookup) Setup(*cluster.Cluster, []string, bool) {}

// Shutdown implements [cluster.IdentityLookup].
func (lookup) Shutdown() {}
