// Package uplinks checks the address at which other nodes will join against the host's network cards.
package uplinks

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/troupe-sh/troupe/runtime/host"
)

// Warnings warns if the node has selected its address by itself, although the host has another network card.
func Warnings(selected netip.Addr, local []host.Network) []string {
	own := slices.IndexFunc(local, func(n host.Network) bool { return n.Prefix.Addr() == selected })
	for _, other := range local {
		if own >= 0 && other.Uplink && other.Interface != local[own].Interface {
			return []string{fmt.Sprintf(`nodes will join at %s (%s), but this host also has %s (%s): to use that network, run "troupe up --detach --advertise %[3]s" and create another token`,
				selected, local[own].Interface, other.Prefix.Addr(), other.Interface)}
		}
	}
	return nil
}
