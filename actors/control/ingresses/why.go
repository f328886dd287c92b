package ingresses

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

const certificatesPath = "control/controllers/certificates"

// Explain implements [reconcile.Explainer].
func (s *state) Explain(_ api.Key, now time.Time) *messages.Reason {
	assessed, ok := s.assess()
	if !ok {
		return nil
	}
	if r := reconcile.Leaving(s.hub.Snapshot(), assessed.ing); r != nil { // finalizers or dependents block its deletion
		return r
	}
	if !assessed.served {
		return explainUnserved(assessed, now)
	}
	var blocking, ignored []phrase.Text
	var code string // of the first blocking problem
	for _, p := range assessed.problems {
		if p.Blocks {
			blocking = append(blocking, p.Message)
			code = cmp.Or(code, p.Reason)
		} else {
			ignored = append(ignored, p.Message)
		}
	}
	var causes []*messages.Reason
	// A TLS entry without secretName is no cause if the default certificate is valid for its host.
	for _, c := range ingressapi.Certificates(assessed.ing) {
		if r := s.certificateReason(ingressapi.SecretKey(assessed.ing, c.Secret)); r != nil && len(causes) < reconcile.Named && !ingressindex.DefaultCovers(s.hub.Snapshot(), c) {
			causes = append(causes, r)
		}
	}
	if code == catalog.HostTaken { // the missing certificate is a consequence
		causes = nil
	}
	uncertified := len(causes) > 0
	unready := s.unreadyServices(assessed)
	causes = append(causes, unready...)

	var r *messages.Reason
	switch {
	case len(blocking) > 0:
		r = why.Stuck(code, "has a problem: %s", phrase.Join(blocking, "; "))
	case assessed.nodes.enabled == 0:
		r = why.Stuck(catalog.IngressDisabled, "is not served: the ingress is turned off on every node (--ingress=false)")
	case assessed.nodes.serving == 0:
		r = why.Waiting(catalog.ProxyPending, "is waiting for a node to start its proxy")
	case len(unready) > 0:
		r = why.Waiting(catalog.BackendNotReady, "is served by %s, but %s %s without a ready endpoint", why.Count(assessed.nodes.serving, "node"), why.Count(len(unready), "backend"), why.Are(len(unready)))
	case uncertified:
		r = why.Waiting(catalog.CertificatePending, "is served by %s, and is waiting for a certificate", why.Count(assessed.nodes.serving, "node"))
	default:
		r = why.Done("is served by %s", why.Count(assessed.nodes.serving, "node"))
	}
	if len(ignored) > 0 {
		why.Append(r, "; %s", phrase.Join(ignored, "; "))
	}
	return why.For(r, causes...)
}

// certificateReason explains a TLS Secret that is not ready, and otherwise returns nil.
func (s *state) certificateReason(secret api.Key) *messages.Reason {
	if !ingressindex.AwaitsCertificate(s.hub.Snapshot(), secret) {
		return nil
	}
	return why.Actor(certificatesPath, secret)
}

// unreadyServices returns the first few existing Services of the Ingress that have no ready endpoint.
func (s *state) unreadyServices(a assessment) (unready []*messages.Reason) {
	ready := map[string]bool{}
	for _, slice := range journal.MustList[*discoveryv1.EndpointSlice](s.hub, s.key.Namespace) {
		if slices.ContainsFunc(slice.Endpoints, func(e discoveryv1.Endpoint) bool { return ptr.Deref(e.Conditions.Ready, true) }) {
			ready[slice.Labels[discoveryv1.LabelServiceName]] = true
		}
	}
	for _, key := range ingressapi.ServiceKeys(a.ing) {
		svc := journal.MustLookup[*corev1.Service](s.hub, key)
		cannotServe := svc != nil && !ready[key.Name] && !sleep.WakesOnConnection(svc)
		if cannotServe && len(unready) < reconcile.Named {
			unready = append(unready, why.Object(key))
		}
	}
	return unready
}

func explainUnserved(a assessment, now time.Time) *messages.Reason {
	class := ingressapi.ClassOf(a.ing)
	controller, exists := a.classes[class]
	switch {
	case len(a.ing.Status.LoadBalancer.Ingress) > 0:
		return why.Done("is served by another ingress controller")
	case exists && now.Sub(a.ing.CreationTimestamp.Time) >= time.Minute:
		return why.Stuck(catalog.NotServed, "has no address from the controller %s of its class %s: check that this controller runs and publishes addresses, or set the class to %s", controller, class, ingressapi.Class)
	case exists:
		return why.Waiting(catalog.AddressPending, "is waiting for the controller %s of its class %s to publish an address", controller, class)
	}
	return why.Stuck(catalog.ClassNotFound, "%s", ingress.Unserved(a.ing, a.classes))
}
