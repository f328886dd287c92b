// Package identity decides which host holds a node's identity when its data directory
// appears at a new address or on other hardware ([Start]). The node may have moved, or it may have been cloned.
//
// Such an agent starts nothing until a majority of the other servers has recorded
// its [Claim]; [Move] decides when to ask for that. Those servers reject the previous claim
// from then on, so its holder has no quorum. The exchange does not use Raft, because all
// servers may have moved. The node then publishes its claim in its Node object, which binds
// every later leader, and [Lease] waits until the previous holder's lease has expired.
//
// A claim names the host's own address in every network mode. Copies in a WireGuard mesh share
// their mesh address, so agents present their claim on each Raft and actor connection.
package identity

import (
	"cmp"
	"fmt"
	"maps"
)

// Claim binds a node's identity to an address. A node that has never moved has generation 0,
// which binds nothing: agents of earlier releases move without a claim.
type Claim struct {
	Generation uint64 `json:"generation,omitempty"`
	Address    string `json:"address,omitempty"` // of the agent's TLS port on the host, outside any mesh
}

// ParseClaim is the inverse of [Claim.String]. Invalid text is the zero Claim.
func ParseClaim(text string) (c Claim) {
	if text == "" {
		return Claim{}
	}
	if _, err := fmt.Sscanf(text, "%d/%s", &c.Generation, &c.Address); err != nil {
		return Claim{}
	}
	return c
}

func (c Claim) String() string { return fmt.Sprintf("%d/%s", c.Generation, c.Address) }

// Supersedes reports whether c replaces other. The address breaks a tie between two copies.
func (c Claim) Supersedes(other Claim) bool {
	return c.Generation > 0 && cmp.Or(cmp.Compare(c.Generation, other.Generation), cmp.Compare(c.Address, other.Address)) > 0
}

// Admits reports whether the copy at address can act as the node.
func (c Claim) Admits(address string) bool { return c.Generation == 0 || c.Address == address }

// AdmitsClaim reports whether the copy that presents a claim can act as the node. The generation
// distinguishes hosts at two sites that have the same private address.
func (c Claim) AdmitsClaim(presented Claim) bool {
	return c.Admits(presented.Address) && !c.Supersedes(presented)
}

// Latest returns b if it supersedes a, and otherwise a.
func Latest(a, b Claim) Claim {
	if b.Supersedes(a) {
		return b
	}
	return a
}

// Claims are the latest known claims by machine ID. A value is never modified.
type Claims map[string]Claim

// Merge returns the latest claims of both.
func (c Claims) Merge(other Claims) Claims {
	merged := Claims{}
	maps.Copy(merged, c)
	for machine, claim := range other {
		if claim.Supersedes(merged[machine]) {
			merged[machine] = claim
		}
	}
	return merged
}
