package ingress

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// This file updates the proxy, and reports the outcome on the Node.

// syncProxy sends the proxy what has changed, or stops it if there is nothing to serve.
func (a *ingressActor) syncProxy(ctx actor.Context) {
	if a.state.proxy.applying || a.state.proxy.backingOff {
		return
	}
	proxy := a.config.Proxy
	if a.state.plan.Empty() {
		if a.state.proxy.beginStop() {
			stopped := func(ctx actor.Context, err error) { a.applied(ctx, ingress.Applied{}, err) }
			step.Do(ctx, a.work, "stop ingress proxy", step.ReportAfter(time.Minute), proxy.Stop, stopped)
		}
	} else if update := a.state.beginUpdate(); update != nil {
		apply := func(c context.Context) (ingress.Applied, error) { return proxy.Apply(c, update) }
		step.Call(ctx, a.work, "update ingress proxy", step.ReportAfter(time.Minute), apply, a.applied)
	}
}

// applied handles the result of an update, or of stopping the proxy.
func (a *ingressActor) applied(ctx actor.Context, result ingress.Applied, err error) {
	proxy := &a.state.proxy
	proxy.applying = false
	switch {
	case errors.Is(err, ingress.ErrNeedsTable):
		proxy.needsFullTable = true
		return
	case err != nil:
		proxy.running = true // a failed stop may have left it running
		a.retryAfter(ctx, proxy.failed(a.work.Now()))
	case len(result.InUse) > 0:
		a.retryAfter(ctx, portCheck)
	}
	a.setStatus(a.state.statusAfter(result, err))
}

func (a *ingressActor) retryAfter(ctx actor.Context, d time.Duration) {
	a.retry.Set(ctx, a.work, "retry ingress proxy", d, func(actor.Context) {
		a.state.proxy.backingOff = false
		a.state.proxy.forceUpdate = true
	})
}

// setStatus records a new status, and logs the problems that the previous status did not have.
func (a *ingressActor) setStatus(status ingressapi.NodeStatus) {
	var previous ingressapi.NodeStatus
	if a.status != nil {
		previous = *a.status
	}
	if status.Error != "" && status.Error != previous.Error {
		a.warn("cannot run the ingress proxy", status.Error)
	}
	for _, port := range slices.Sorted(maps.Keys(status.Conflicts)) {
		if holder := status.Conflicts[port]; holder != previous.Conflicts[port] {
			a.warn("the ingress does not serve one of its ports", fmt.Sprintf("%s uses port %d", holder, port))
		}
	}
	a.status = &status
}

// writeStatus updates the Node's annotation. Until the first update has ended, the annotation
// of the previous agent stays, because its proxy is still serving.
func (a *ingressActor) writeStatus(ctx actor.Context) {
	if a.status == nil {
		return
	}
	status := *a.status
	if a.needsHostAddresses() {
		if !a.host.scannedOnce {
			return
		}
		status.Addresses = a.host.addresses
	}
	a.annotation.Set(ctx, a.state.ownNode(), status.Annotation())
}
