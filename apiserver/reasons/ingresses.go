package reasons

import (
	"context"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// Ingress returns the explainer of Ingresses, Gateways and routes.
func Ingress() Explainer {
	return Explainer{suspects: (*inquiry).ingressSuspects, refine: (*diagnosis).refineIngress, actor: func(key api.Key) string {
		if gatewayapi.HasStatus(key.Resource) {
			return "control/controllers/gateways"
		}
		return ""
	}}
}

func (q *inquiry) ingressSuspects() func(api.Object) bool {
	hub, index := q.hub, q.ingresses
	proxyTrouble := sync.OnceValue(func() bool {
		return slices.ContainsFunc(hub.List("nodes", ""), func(r *journal.Record) bool {
			status := ingressapi.NodeStatusOf(reconcile.Object(r).(*corev1.Node))
			return status.Error != "" || len(status.Conflicts) > 0
		})
	})
	return func(o api.Object) bool {
		ing, ok := o.(*networkingv1.Ingress)
		switch {
		case !ok:
			custom, ok := o.(*api.Custom)
			return ok && !reportedByOwner(o) && gatewayapi.Unsettled(custom)
		case len(ing.Status.LoadBalancer.Ingress) == 0:
			return true
		case !index().Serves(ing):
			return false
		}
		return proxyTrouble() ||
			slices.ContainsFunc(ingress.Problems(ing, index(), q.object, ingressindex.List(hub)), func(p ingress.Problem) bool { return p.Blocks })
	}
}

// refineIngress adds the backends that have ready endpoints and still fail.
func (d *diagnosis) refineIngress(ctx context.Context, r *messages.Reason, o api.Object) {
	ing, ok := o.(*networkingv1.Ingress)
	if !ok {
		return
	}
	backends := slices.DeleteFunc(ingressapi.ServiceKeys(ing), func(key api.Key) bool { return d.object(key) == nil })
	contradict(r, "BackendFailing", "a backend has a problem", d.follow(ctx, backends[:min(len(backends), maxBackends)]...)...)
}
