package nodehost

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/runtime/host"
)

// addressCheckEvery is how often followAddress looks at the host's addresses.
const addressCheckEvery = 5 * time.Second

// followAddress restarts the agent when the address that it has detected and bound is
// replaced, as by DHCP. Everything else follows the Node's status without a restart.
func (n *Node) followAddress(ctx context.Context, watch *addressWatch) {
	if n.Settings.Address.IsValid() {
		return // --advertise is explicit
	}
	listens := n.Cluster != nil || n.Settings.TLSSANs != ""
	find := n.Settings.FindAddresses
	if n.Cluster != nil {
		find = n.Cluster.FindAddresses
	}
	for {
		all, err := host.Addresses()
		addressGone := err == nil && watch.isGone(all)
		if addressGone && (listens || floating.Read(n.Replica.Hub()).Active()) {
			if next, err := find(ctx); err == nil && watch.isSuccessor(all, next.Own) {
				n.Exit(lifecycle.RestartError(fmt.Sprintf("the host's address has changed from %s to %s; pods keep running", watch.address, next.Own)))
				return
			}
		}
		if !lifecycle.Sleep(ctx, addressCheckEvery) {
			return
		}
	}
}

// addressWatch tells a new address from an outage. While an interface has no address, the node
// must not move to another one, such as Docker's bridge, because it would stay there.
type addressWatch struct {
	address netip.Addr
	iface   string // the interface that had address most recently
}

// isGone reports whether no interface has the address any more. Otherwise it updates w.iface.
func (w *addressWatch) isGone(all []host.Network) bool {
	i := slices.IndexFunc(all, func(n host.Network) bool { return n.Prefix.Addr() == w.address })
	if i >= 0 {
		w.iface = all[i].Interface
	}
	return i < 0
}

// isSuccessor reports whether next is on the interface that had the address.
func (w *addressWatch) isSuccessor(all []host.Network, next netip.Addr) bool {
	return slices.ContainsFunc(all, func(n host.Network) bool { return n.Prefix.Addr() == next && n.Interface == w.iface })
}
