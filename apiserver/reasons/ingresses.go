package reasons

import (
	"context"
	"slices"
	"sync"
	"weak"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/lru"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// Ingress returns the explainer of Ingresses, Gateways and routes.
func Ingress() Explainer {
	parsed := lru.New(maxParsedRecords)
	begin := func(q *inquiry) *routeChecker {
		return &routeChecker{inquiry: q, parsed: parsed, proxies: sync.OnceValue(q.proxyNodes), secretsByHost: map[string][]api.Key{}}
	}
	return Explainer{
		suspects: func(q *inquiry) func(api.Object) bool { return begin(q).suspectTest() },
		refine: func(d *diagnosis, ctx context.Context, r *messages.Reason, o api.Object) {
			if routesTraffic(o) {
				begin(d.inquiry).refine(ctx, d, r, o)
			}
		},
		actor: func(key api.Key) string {
			if gatewayapi.HasStatus(key.Resource) {
				return "control/controllers/gateways"
			}
			return ""
		},
	}
}

func routesTraffic(o api.Object) bool {
	_, isIngress := o.(*networkingv1.Ingress)
	custom, isCustom := o.(*api.Custom)
	return isIngress || isCustom && gatewayapi.HasStatus(custom.Resource)
}

const maxParsedRecords = 8192

// routeChecker checks Ingresses, Gateways and routes for an inquiry. It is not safe for concurrent use.
type routeChecker struct {
	*inquiry
	parsed        *lru.Cache            // of parsedRecord by key; outlives the inquiry
	proxies       func() []*corev1.Node // the nodes that run an ingress proxy
	secretsByHost map[string][]api.Key
}

// parsedRecord caches what was parsed from one version of a stored object. The weak pointer identifies that
// version without keeping it in memory.
type parsedRecord struct {
	version weak.Pointer[journal.Record]
	value   any
}

// parseOnce calls parse once for each version of an object. It returns the zero T if the object does not exist.
func parseOnce[T any](t *routeChecker, key api.Key, parse func(*journal.Record) T) (value T) {
	record, ok := t.snapshot.Get(key)
	if !ok {
		return value
	}
	if known, ok := t.parsed.Get(key); ok && known.(parsedRecord).version.Value() == record {
		return known.(parsedRecord).value.(T)
	}
	value = parse(record)
	t.parsed.Add(key, parsedRecord{weak.Make(record), value})
	return value
}

// suspectTest returns a cheap test for the Ingresses, Gateways and routes that may have a problem.
func (t *routeChecker) suspectTest() func(api.Object) bool {
	hub, index := t.snapshot, t.ingresses
	checkKeyPair := func(s *corev1.Secret) error { return t.tlsSecret(api.KeyOf(s)).err }
	proxyTrouble := sync.OnceValue(func() bool {
		return slices.ContainsFunc(hub.List("nodes", ""), func(r *journal.Record) bool {
			status := ingressapi.NodeStatusOf(reconcile.Object(r).(*corev1.Node))
			return status.Error != "" || len(status.Conflicts) > 0
		})
	})
	return func(o api.Object) bool {
		if !routesTraffic(o) {
			return false
		}
		if flaws, _ := t.checkCertificates(o); len(flaws) > 0 || len(t.blockedBackends(o)) > 0 {
			return true
		}
		ing, ok := o.(*networkingv1.Ingress)
		switch {
		case !ok:
			// This is an object of Gateway API. Unsettled means that it has no conditions yet, or one that reports a
			// problem.
			custom, ok := o.(*api.Custom)
			return ok && !reportedByOwner(o) && gatewayapi.Unsettled(custom)
		case len(ing.Status.LoadBalancer.Ingress) == 0:
			return true
		case !index().Serves(ing):
			return false
		}
		if proxyTrouble() {
			return true
		}
		problems := ingress.ProblemsWith(ing, index(), t.object, ingressindex.List(hub), checkKeyPair)
		return slices.ContainsFunc(problems, func(p ingress.Problem) bool { return p.Blocks })
	}
}

// refine adds failing backends and certificates. They precede the proxies' observations, which they may explain.
func (t *routeChecker) refine(ctx context.Context, d *diagnosis, r *messages.Reason, o api.Object) {
	// Observations, the failures that the proxies have seen, are the causes that name no object. Take them out of r,
	// and keep the worst of each finding, because several proxies can report it.
	var observations []*messages.Reason
	slices.SortStableFunc(r.Causes, worstFirst)
	for _, c := range r.Causes {
		if c.Resource == "" && !slices.ContainsFunc(observations, sameFinding(c)) {
			observations = append(observations, c)
		}
	}
	r.Causes = slices.DeleteFunc(r.Causes, func(c *messages.Reason) bool { return c.Resource == "" })
	if r.State == stateDone {
		addProblem(r, "NotServed", "nothing serves it", t.unclaimedGateways(o)...)
	}
	causes := t.blockedBackends(o)
	var backends []api.Key
	for _, b := range t.backends(o) {
		backends = append(backends, b.service)
	}
	causes = append(causes, d.explainFailing(ctx, backends...)...)
	for _, c := range observations {
		causes = append(causes, d.traceObservation(ctx, c)...)
	}
	addProblem(r, "BackendFailing", "a backend has a problem", append(causes, observations...)...)
	flaws, notes := t.checkCertificates(o)
	addProblem(r, "CertificateProblem", "a certificate has a problem", flaws...)
	r.Notes = append(r.Notes, notes...)

	// A mistake in an Ingress or a route does not follow from these causes, so a summary must show it first.
	if r.State == stateStuck && len(r.Causes) > 0 && r.Resource != gatewayapi.Gateways {
		own := why.Of("it", why.Stuck(why.Code(r.Code), "%s", why.TextOf(r)))
		own.Severity = r.Severity
		r.Causes = slices.Insert(r.Causes, 0, own)
		why.SetText(r, phrase.Plain("has several problems"))
	}
}

func sameFinding(a *messages.Reason) func(*messages.Reason) bool {
	return func(b *messages.Reason) bool { return why.KeyOf(a) == why.KeyOf(b) && a.Code == b.Code }
}
