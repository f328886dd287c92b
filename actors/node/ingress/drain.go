package ingress

import (
	"context"
	"slices"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// A drain delays a terminating pod's stop signal until the ingress proxies have finished their HTTP requests to
// it. It first waits until the pod has left this node's route table, and then for the requests in flight.

// drainRequest waits for its pod to leave this node's table.
type drainRequest struct {
	ingress.Drain
	who    *actor.PID
	expiry step.Timer
}

// drain queues a request from a pod's worker, or replies immediately if no proxy can be using the pod.
func (a *ingressActor) drain(ctx actor.Context, m ingress.Drain) {
	if ctx.Sender() == nil {
		return
	}
	if !a.state.needsDrain(m) {
		ctx.Send(ctx.Sender(), ingress.Drained{Done: true})
		return
	}
	r := &drainRequest{Drain: m, who: ctx.Sender()}
	a.drains = append(a.drains, r)
	r.expiry.Set(ctx, a.work, "expire drain request", ingress.DrainAttempt, func(ctx actor.Context) {
		a.drains = slices.DeleteFunc(a.drains, func(other *drainRequest) bool { return other == r })
		ctx.Send(r.who, ingress.Drained{Done: false}) // the pod's worker repeats the request
	})
}

// releaseDrains continues the requests whose pod the proxy no longer routes to.
func (a *ingressActor) releaseDrains(ctx actor.Context) {
	a.drains = slices.DeleteFunc(a.drains, func(r *drainRequest) bool {
		if a.state.awaitsRemoval(r.UID) {
			return false
		}
		r.expiry.Stop()
		a.awaitRequests(ctx, r.Drain, r.who)
		return true
	})
}

// awaitRequests waits for the requests to a pod on this node's proxy and then on the other nodes, and replies to who.
func (a *ingressActor) awaitRequests(ctx actor.Context, m ingress.Drain, who *actor.PID) {
	proxy, peers := a.config.Proxy, a.config.Peers
	var others []string
	if !m.LocalOnly {
		others = a.state.servingPeers()
	}
	step.Do(ctx, a.work, "drain ingress requests", step.TryFor(ingress.DrainAttempt), func(c context.Context) error {
		for _, addr := range m.Addrs() {
			err := proxy.Drain(c, addr)
			if err == nil && len(others) > 0 {
				err = peers.Drain(c, others, m.UID, addr)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}, func(ctx actor.Context, err error) {
		ctx.Send(who, ingress.Drained{Done: err == nil})
	})
}

// needsDrain reports whether a proxy can be using the pod.
func (s *state) needsDrain(m ingress.Drain) bool {
	// The plan remembers only this node's pods as endpoints, and LocalOnly marks a request about another node's pod.
	// While a full table is pending, as after a relist, the proxy can have routes that the plan does not know.
	neverRouted := !s.proxy.needsFullTable && !m.LocalOnly && !s.plan.WasEndpoint(m.Pod)
	nothingToDrain := s.plan.Empty() || neverRouted
	// A node with the ingress turned off does not know the Ingresses, so it asks the other nodes about every pod.
	return s.disabled || !nothingToDrain
}

// awaitsRemoval reports whether a drain must still wait for its pod to leave the proxy's table.
func (s *state) awaitsRemoval(pod types.UID) bool {
	switch {
	case s.proxy.applying:
		return true
	case s.proxy.backingOff: // the table of a failing proxy cannot be kept current
		return false
	}
	awaitsFullTable := s.proxy.needsFullTable && s.proxy.running
	return awaitsFullTable || s.plan.Routes(pod)
}

// servingPeers returns the other nodes that run a proxy and are reachable.
func (s *state) servingPeers() (names []string) {
	for _, n := range s.nodes() {
		unreachable := slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeUnreachable })
		if n.Name != s.node && !unreachable && len(ingressapi.NodeStatusOf(n).Ports) > 0 {
			names = append(names, n.Name)
		}
	}
	return names
}
