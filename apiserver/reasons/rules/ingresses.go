package rules

import (
	"slices"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// Ingress returns the rules for Ingresses, Gateways, routes and the pods behind them.
func Ingress() []rule.Rule {
	return []rule.Rule{
		rule.For(rule.Answer, gatewayAnswer),
		rule.Cheap(rule.Find, unsettledIngress),
		rule.Cheap(rule.Find, unclaimedGateways),
		rule.Cheap(rule.Find, blockedBackends),
		rule.Cheap(rule.Find, failingBackends),
		rule.Cheap(rule.Find, failingRequests),
		rule.Cheap(rule.Find, flawedCertificates),
		rule.For(rule.Find, failingEndpoints),
		rule.For(rule.Explain, unusableBackends),
		rule.For(rule.Explain, requestEvidence),
		rule.For(rule.Explain, ownMistakeFirst),
		rule.For(rule.Root, failingServiceRequests),
	}
}

// HTTPS returns the rule that selects pending certificates and failing renewals, which the status of an
// Ingress or a Gateway does not show.
func HTTPS() []rule.Rule {
	return []rule.Rule{rule.Cheap(rule.Find, func(v view.View, o api.Object) []rule.Finding { return rule.ExamineIf(awaitsCertificate(v, o)) })}
}

func awaitsCertificate(v view.View, o api.Object) bool {
	switch o := o.(type) {
	case *networkingv1.Ingress:
		return ingresses(v).Serves(o) && slices.ContainsFunc(ingressapi.Certificates(o), func(c ingressapi.Certificate) bool {
			return ingressindex.AwaitsCertificate(v.Snapshot(), ingressapi.SecretKey(o, c.Secret)) && !ingressindex.DefaultCovers(v.Snapshot(), c)
		})
	case *api.Custom:
		return slices.ContainsFunc(gatewayapi.ListenersOf(o), func(l gatewayapi.Listener) bool {
			key, ok := l.AutomaticSecret(o.GetNamespace())
			return ok && ingressindex.AwaitsCertificate(v.Snapshot(), key)
		})
	}
	return false
}

func ingresses(v view.View) *ingressapi.Index {
	return view.Once(v, ingressapi.Ingresses, func() *ingressapi.Index { return ingressindex.Build(v.Snapshot()) })
}

// unsettledIngress selects an Ingress that has no address, or that a proxy cannot serve as specified.
func unsettledIngress(v view.View, ing *networkingv1.Ingress) []rule.Finding {
	if pending := len(ing.Status.LoadBalancer.Ingress) == 0; pending || !v.Screening || !ingresses(v).Serves(ing) {
		return rule.ExamineIf(pending)
	}
	v = v.Public()
	proxyTrouble := view.Once(v, "proxy trouble", func() bool {
		return slices.ContainsFunc(view.AllOf[*corev1.Node](v, ""), func(n *corev1.Node) bool {
			status := ingressapi.NodeStatusOf(n)
			return status.Error != "" || len(status.Conflicts) > 0
		})
	})
	checkKeyPair := func(s *corev1.Secret) error { return readTLSSecret(v, api.KeyOf(s)).err }
	problems := ingress.ProblemsWith(ing, ingresses(v), v.Object, ingressindex.List(v.Snapshot()), checkKeyPair)
	return rule.ExamineIf(proxyTrouble || slices.ContainsFunc(problems, func(p ingress.Problem) bool { return p.Blocks }))
}

// ownMistakeFirst keeps the mistake in an Ingress or a route as its root cause. It does not follow from the other causes.
func ownMistakeFirst(v view.View, _ api.Object) []rule.Finding {
	if !slices.Contains(graph.Routes, v.Reason.Resource) || v.Answer.State != rule.Stuck || len(v.Reason.Causes) == 0 {
		return nil
	}
	return append(rule.First(rule.Causes(backendFailing, why.Of("the "+why.Kind(v.Reason.Resource), proto.CloneOf(v.Answer)))), rule.Reword(v.Reason, "has several problems")...)
}

func sameFinding(a *messages.Reason) func(*messages.Reason) bool {
	return func(b *messages.Reason) bool { return why.KeyOf(a) == why.KeyOf(b) && a.Code == b.Code }
}
