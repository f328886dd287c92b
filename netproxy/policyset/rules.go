// Package policyset compiles NetworkPolicies into the packet filter rules of one node, for each IP family
// (https://kubernetes.io/docs/concepts/services-networking/network-policies/). It does
// no I/O; netproxy/nft applies the rules.
//
// The first packet of a connection is checked twice: for egress from its sender and for
// ingress to its receiver. A map sends the IP of an isolated pod to a chain, which
// tries the chain of each policy that selects the pod and drops everything else. A
// policy's chain matches peers and continues to a chain that accepts the allowed ports.
package policyset

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
)

// Direction is that of a connection, as a pod sees it.
type Direction uint8

// The directions.
const (
	Ingress Direction = iota
	Egress
)

// Directions are both.
var Directions = [...]Direction{Ingress, Egress}

func (d Direction) String() string { return [...]string{"ingress", "egress"}[d] }

// Rules are all that the filter holds. They never change once they are made.
type Rules struct {
	// Isolated has, for each direction, the chain of each pod that a policy selects.
	Isolated [2]map[netip.Addr]string
	// Chains are named after their rules: one of the same name is the same.
	Chains map[string][]Rule
	Sets   map[string]Set
	// ProxyCIDR is the node's pod CIDR while the node runs an ingress proxy. Masquerading into the
	// tunnel would give the clients of Services the proxy's address, so they get the CIDR's network address.
	ProxyCIDR netip.Prefix
}

// Rule matches a packet if all of its conditions do. A zero field is no condition.
type Rule struct {
	Direction Direction // Ingress: the peer is the sender; Egress: the receiver
	Peers     string    // a set that has the peer's address
	Block     Range     // the peer's address is in it
	Proto     uint8
	Ports     [2]uint16 // the first and the last of the receiver's
	Named     string    // a set that has the receiver's address with its port

	Jump string // the chain to try then; without it and Drop the packet is accepted
	Drop bool
}

// Range is of addresses, both included.
type Range struct{ First, Last netip.Addr }

// Set is of pods' addresses, or of their addresses and ports.
type Set struct {
	WithPorts bool
	Members   []netip.AddrPort // sorted, each once
}

// Difference is what has gone from a set, and what has come.
func Difference(was, is Set) (gone, come []netip.AddrPort) {
	a, b := was.Members, is.Members
	if len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) {
		return nil, nil
	}
	for len(a) > 0 && len(b) > 0 {
		switch c := a[0].Compare(b[0]); {
		case c < 0:
			gone, a = append(gone, a[0]), a[1:]
		case c > 0:
			come, b = append(come, b[0]), b[1:]
		default:
			a, b = a[1:], b[1:]
		}
	}
	return append(gone, a...), append(come, b...)
}

// nameOf is a name that says what a chain or a set is for, and that nothing with
// another content has.
func nameOf(what, content string) string {
	const longest = 96 // the kernel takes 255 bytes, which elements of maps repeat
	sum := sha256.Sum256([]byte(what + "\x00" + content))
	return fmt.Sprintf("%.*s-%x", longest, what, sum[:12])
}
