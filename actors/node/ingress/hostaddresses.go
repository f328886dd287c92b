package ingress

import (
	"context"
	"net/netip"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/step"
)

// scanEvery is how often the host's addresses are read. A plugin may add one with the node's first pod.
const scanEvery = 2 * time.Second

// hostState follows the addresses that a CNI plugin gives the host, while there is something to serve.
type hostState struct {
	busy        bool // a scan is running, or the next is not due
	scannedOnce bool // a scan has ended
	failing     bool // the last scan failed
	addresses   []netip.Addr
}

func (a *ingressActor) needsHostAddresses() bool {
	return a.config.HostAddresses != nil && !a.state.plan.Empty()
}

// scan starts reading the host's addresses, if that is needed and due.
func (a *ingressActor) scan(ctx actor.Context) {
	if a.host.busy || !a.needsHostAddresses() {
		return
	}
	a.host.busy = true
	hostAddresses := a.config.HostAddresses
	list := func(context.Context) ([]netip.Addr, error) { return hostAddresses() }
	step.Call(ctx, a.work, "list host addresses", step.ReportAfter(time.Minute), list, a.scanned)
}

// scanned keeps the previous addresses after a failure.
func (a *ingressActor) scanned(ctx actor.Context, addresses []netip.Addr, err error) {
	h := &a.host
	if err == nil {
		h.addresses = addresses
	} else if !h.failing {
		a.warn("cannot list the host's addresses in the pod network", err.Error())
	}
	h.scannedOnce = true
	h.failing = err != nil
	step.After(ctx, a.work, "recheck host addresses", scanEvery, func(actor.Context) { h.busy = false })
}
