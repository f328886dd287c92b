package clusternetwork

import (
	"context"
	"net/netip"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/observe"
)

// ServeIPv6 runs serve with the node's IPv6 address until ctx ends or serve fails. When the address in
// the Node changes, it cancels that call and starts another.
func ServeIPv6(ctx context.Context, hub *journal.Hub, node string, serve func(context.Context, netip.Addr) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var (
		serving sync.WaitGroup
		current netip.Addr
		failure error
		cancel  = func() {}
	)
	ownAddress := func(o api.Object) netip.Addr {
		if n, ok := o.(*corev1.Node); ok && n.Name == node {
			return internalIPv6(n)
		}
		return netip.Addr{}
	}
	// Aspect blocks until ctx ends. It calls the function at the start, and after each change of ownAddress.
	observe.Aspect(ctx, hub, "nodes", ownAddress, func(s *journal.State) {
		address := ownAddress(reconcile.Lookup(s)(api.Key{Resource: "nodes", Name: node}))
		if address == current {
			return
		}
		cancel()
		serving.Wait()
		current = address
		if !address.IsValid() || ctx.Err() != nil {
			return
		}
		call, cancelCall := context.WithCancel(ctx)
		cancel = cancelCall
		serving.Go(func() {
			if err := serve(call, address); err != nil && call.Err() == nil {
				failure = err
				stop()
			}
		})
	})
	cancel()
	serving.Wait()
	return failure
}

func internalIPv6(n *corev1.Node) netip.Addr {
	for _, a := range mesh.HostAddresses(n) {
		if address := clusternet.IPv6.First(a.Address); a.Type == corev1.NodeInternalIP && address.IsValid() {
			return address
		}
	}
	return netip.Addr{}
}
