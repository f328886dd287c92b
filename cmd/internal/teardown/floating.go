package teardown

import (
	"context"

	"github.com/troupe-sh/troupe/netproxy/arp"
)

// removeFloatingAddresses removes the floating IP addresses (announced by ARP from one node at a time)
// that the agent could not hand over to another node.
func (r *removal) removeFloatingAddresses(ctx context.Context) error {
	if !r.Here { // the agent ran in another network namespace
		return nil
	}
	return arp.Remove(ctx)
}
