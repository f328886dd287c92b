package local

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/runtime/host"
)

// addressCheckEvery is how often followAddress looks at the host's addresses.
const addressCheckEvery = 5 * time.Second

// followAddress restarts the agent when the address own, which it has detected and bound, is
// replaced, as by DHCP. Everything else follows the Node's status without a restart.
func (p *process) followAddress(ctx context.Context, own netip.Addr) {
	if p.settings.Address.IsValid() {
		return // --advertise is explicit
	}
	listens := p.cluster != nil || p.settings.TLSSANs != ""
	watch := addressWatch{own: own}
	ticker := time.NewTicker(addressCheckEvery)
	defer ticker.Stop()
	for {
		if all, err := host.Addresses(); err == nil && watch.isGone(all) && (listens || floating.Read(p.hub()).Active()) {
			if next, err := findAddresses(ctx, p.settings); err == nil && watch.isSuccessor(all, next.own) {
				p.stop(restartError(fmt.Sprintf("the host's address has changed from %s to %s; pods keep running", own, next.own)))
				return
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// addressWatch tells a new address from an outage. While an interface has no address, the node
// must not move to another one, such as Docker's bridge, because it would stay there.
type addressWatch struct {
	own   netip.Addr
	iface string // that had own most recently
}

// isGone reports whether no interface has the address any more.
func (w *addressWatch) isGone(all []host.Network) bool {
	i := slices.IndexFunc(all, func(n host.Network) bool { return n.Prefix.Addr() == w.own })
	if i >= 0 {
		w.iface = all[i].Interface
	}
	return i < 0
}

// isSuccessor reports whether next is on the interface that had the address.
func (w *addressWatch) isSuccessor(all []host.Network, next netip.Addr) bool {
	return slices.ContainsFunc(all, func(n host.Network) bool { return n.Prefix.Addr() == next && n.Interface == w.iface })
}
