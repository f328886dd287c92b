package reasons

import (
	"slices"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
)

// HTTPS returns the explainer of automatic HTTPS. It finds pending certificates and failing
// renewals, which the status of an Ingress or a Gateway does not show.
func HTTPS() Explainer {
	return Explainer{suspects: func(q *inquiry) func(api.Object) bool { return q.awaitsCertificate }}
}

func (q *inquiry) awaitsCertificate(o api.Object) bool {
	switch o := o.(type) {
	case *networkingv1.Ingress:
		return q.ingresses().Serves(o) && slices.ContainsFunc(ingressapi.Certificates(o), func(c ingressapi.Certificate) bool {
			return ingressindex.AwaitsCertificate(q.snapshot, ingressapi.SecretKey(o, c.Secret)) && !ingressindex.DefaultCovers(q.snapshot, c)
		})
	case *api.Custom:
		return slices.ContainsFunc(gatewayapi.ListenersOf(o), func(l gatewayapi.Listener) bool {
			key, ok := l.AutomaticSecret(o.GetNamespace())
			return ok && ingressindex.AwaitsCertificate(q.snapshot, key)
		})
	}
	return false
}
