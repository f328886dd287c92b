package floating

import (
	"encoding/json"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// A floating address is a virtual IP that one node at a time holds and announces, as in MetalLB's layer 2 mode.
// This file defines what the leader and the nodes exchange about such addresses.

// The metadata of a Node that concerns floating addresses.
const (
	// GrantsAnnotation holds the node's [Grant]s as JSON. The leader writes it.
	GrantsAnnotation = "troupe.sh/floating-addresses"
	// PoolAnnotation holds a server's --address-pool setting. That server writes it.
	PoolAnnotation = "troupe.sh/address-pool"
	// RefusalLabel holds the node's [Refusal]. The node writes it.
	RefusalLabel = "troupe.sh/floating-refusal"
)

// InterfaceLabel marks the floating IPv4 addresses on a host's loopback interface.
const InterfaceLabel = "lo:floating"

// KernelFlags6 mark a floating IPv6 address on a host, because IPv6 addresses have no labels. They are
// Linux's IFA_F_NODAD, IFA_F_HOMEADDRESS, IFA_F_DEPRECATED and IFA_F_NOPREFIXROUTE. The second has no
// effect on a deprecated address, and tells it from those of keepalived and similar programs.
const KernelFlags6 = 0x02 | 0x10 | 0x20 | 0x200

// IsKernelAddress6 reports whether a host's IPv6 address with this prefix length and these flags is a floating one.
func IsKernelAddress6(bits, flags int) bool { return bits == 128 && flags&KernelFlags6 == KernelFlags6 }

// Refusal is why a node wants the leader to move its addresses.
type Refusal string

// The refusals.
const (
	Stopping   Refusal = "stopping"   // the node stops serving: it holds no address
	Restarting Refusal = "restarting" // only the agent exits: the node does not hold the API's address
	Failing    Refusal = "failing"    // the node cannot announce: any other node is preferred
)

// Grant tells a node to hold an address.
type Grant struct {
	Address    netip.Addr `json:"address"`
	Owner      Owner      `json:"owner"`
	Generation uint64     `json:"generation"` // increases whenever the address moves to another node
	// LeaseSeconds is how long the kernel keeps the address after the agent last renewed it.
	// Zero means forever.
	LeaseSeconds int `json:"leaseSeconds,omitempty"`
}

// GrantsOf reads a Node's grants. A nil Node or a malformed annotation has none.
func GrantsOf(n *corev1.Node) (grants []Grant) {
	if n == nil || n.Annotations[GrantsAnnotation] == "" {
		return nil
	}
	if err := json.Unmarshal([]byte(n.Annotations[GrantsAnnotation]), &grants); err != nil {
		return nil
	}
	return grants
}

// HasPool reports whether the Nodes show that the cluster has a pool. It is for worker nodes,
// which cannot read the [Table].
func HasPool(nodes []*corev1.Node) bool {
	return slices.ContainsFunc(nodes, func(n *corev1.Node) bool {
		setting := n.Annotations[PoolAnnotation]
		return n.Annotations[GrantsAnnotation] != "" || setting != "" && setting != NoPool
	})
}

// EncodeGrants returns the value of [GrantsAnnotation], which is empty for no grants.
func EncodeGrants(grants []Grant) string {
	if len(grants) == 0 {
		return ""
	}
	text, _ := json.Marshal(grants) // no field can fail to encode
	return string(text)
}

// Claim is a node's broadcast that it holds an address. Of two claims, the higher generation
// wins. Generation zero is a query, to which the holder responds with its own claim.
type Claim struct {
	Address    netip.Addr
	Generation uint64
}

// ProbeResult is the outcome of the ARP requests or neighbor solicitations for one address.
type ProbeResult struct {
	Subnet   netip.Prefix // invalid if the prober is not attached to the address's subnet
	Answered bool
}

// Silent reports whether the address was probed and no host answered.
func (r ProbeResult) Silent() bool { return r.Subnet.IsValid() && !r.Answered }

type (
	// HandOver asks the node's actor to have its addresses moved, because the agent is about to
	// exit. The reply is [HandedOver]. Without a leader there is none.
	HandOver struct{ Because Refusal }

	// HandedOver reports that the node has released the addresses.
	HandedOver struct{}
)
