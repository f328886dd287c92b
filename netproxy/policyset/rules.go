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

// Direction is the direction of a connection, relative to a pod.
type Direction uint8

// The directions.
const (
	Ingress Direction = iota
	Egress
)

// Directions lists both directions.
var Directions = [...]Direction{Ingress, Egress}

func (d Direction) String() string { return [...]string{"ingress", "egress"}[d] }

// Rules is the complete content of a filter. It is immutable.
type Rules struct {
	// Isolated has, for each direction, the chain of each pod that a policy selects.
	Isolated [2]map[netip.Addr]string
	// Chains are named by a hash of their rules, so equal names imply equal rules.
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
	Ports     [2]uint16 // the first and last destination port
	Named     string    // a set that has the destination address and port

	Jump string // the chain to jump to; with neither Jump nor Drop, the packet is accepted
	Drop bool
}

// Range is an inclusive range of addresses.
type Range struct{ First, Last netip.Addr }

// Set holds pod addresses, optionally with ports.
type Set struct {
	WithPorts bool
	Members   []netip.AddrPort // sorted and unique
}

// Difference returns the members that were removed from and added to a set.
func Difference(was, is Set) (removed, added []netip.AddrPort) {
	a, b := was.Members, is.Members
	if len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) { // the very same slice
		return nil, nil
	}
	// Walk both sorted lists in step.
	for len(a) > 0 && len(b) > 0 {
		switch c := a[0].Compare(b[0]); {
		case c < 0:
			removed = append(removed, a[0])
			a = a[1:]
		case c > 0:
			added = append(added, b[0])
			b = b[1:]
		default:
			a, b = a[1:], b[1:]
		}
	}
	return append(removed, a...), append(added, b...)
}

// hashedName returns the name of a chain or set: a readable prefix and a hash of the content.
func hashedName(what, content string) string {
	const longest = 96 // the kernel allows 255 bytes, but every map element repeats the name
	sum := sha256.Sum256([]byte(what + "\x00" + content))
	return fmt.Sprintf("%.*s-%x", longest, what, sum[:12])
}
