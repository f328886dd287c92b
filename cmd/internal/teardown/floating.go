package teardown

import (
	"context"

	"github.com/troupe-sh/troupe/netproxy/arp"
)

// removeFloatingAddresses removes the addresses that the agent could not hand over to another node.
func (r *removal) removeFloatingAddresses(ctx context.Context) error {
	if !r.Here {
		return nil
	}
	return arp.Remove(ctx)
}
