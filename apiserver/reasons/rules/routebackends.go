package rules

import (
	"cmp"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// This file finds out why the backends of an Ingress or a Gateway API route fail.

var backendFailing = rule.But(catalog.BackendFailing, "a backend has a problem")

// failingBackends follows the edges of a route. Their failures precede the proxies' observations, which they may explain.
func failingBackends(v view.View, o api.Object) []rule.Finding {
	if v.Screening {
		return rule.ExamineIf(slices.ContainsFunc(graph.Backends(v, o), func(b graph.Backend) bool { return backendDefect(v.Optional(), b) != "" }))
	}
	return rule.First(rule.Follow(backendFailing, graph.Targets(v, o, graph.RoutesTo)...))
}

// backendDefect says why a Service cannot take requests on a port. It returns "" if it can, or is unreadable.
func backendDefect(v view.View, b graph.Backend) string {
	if v.Missing(b.Service) {
		return "does not exist"
	}
	svc := view.Get[*corev1.Service](v, b.Service)
	if svc == nil || svc.Spec.Type == corev1.ServiceTypeExternalName {
		return ""
	}
	port, ok := ingress.BackendPort(svc, b.Port)
	switch {
	case !ok:
		return "has no port " + portName(b) + ": use one of the Service's ports"
	case !sleepingService(svc) && len(graph.Endpoints(v, svc, &port)) == 0 && !judge.IsStopped(v, svc):
		return "has no ready endpoint: compare the Service's selector and ports with its pods or EndpointSlices"
	}
	return ""
}

func portName(b graph.Backend) string { return cmp.Or(b.Port.Name, strconv.Itoa(int(b.Port.Number))) }

// unusableBackends names the edges of an otherwise healthy route that lead nowhere. A Service that selects a workload
// or a pod is as severe as those, which may be starting or scaled down.
func unusableBackends(v view.View, o api.Object) []rule.Finding {
	var causes []*messages.Reason
	for _, b := range graph.Backends(v, o) {
		svc := view.Get[*corev1.Service](v.Optional(), b.Service)
		if svc == nil || svc.DeletionTimestamp != nil || v.Reason.Severity == rule.Error {
			continue
		}
		isDeliberate := func(c *messages.Reason) bool { return why.KeyOf(c) == b.Service && c.Code == catalog.WorkloadHasNoPods }
		defect := backendDefect(v, b)
		if defect == "" {
			continue
		}
		_, hasPort := ingress.BackendPort(svc, b.Port)
		unreportedPort := !hasPort && v.Answer.State == rule.Done // no actor checks the routes of other controllers
		selectsNothing := v.Optional().NeedList("pods", svc.Namespace) && (len(svc.Spec.Selector) == 0 || len(graph.Targets(v, svc, graph.Selects)) == 0)
		if unreportedPort || selectsNothing && !slices.ContainsFunc(v.Reason.Causes, isDeliberate) {
			cause := why.Stuck(catalog.NoReadyEndpoints, "%s", defect)
			causes = append(causes, why.Of("backend "+svc.Name+":"+portName(b), why.Relate(why.As(catalog.Explained, cause), b.Service)))
		}
	}
	return rule.Causes(backendFailing, first(reconcile.Named, causes)...)
}

// isBuiltIn reports whether the built-in proxy serves an Ingress or a route.
func isBuiltIn(v view.View, o api.Object) bool {
	if ing, ok := o.(*networkingv1.Ingress); ok {
		return ingresses(v).Serves(ing)
	}
	return slices.ContainsFunc(graph.Parents(v, o), func(p graph.Parent) bool { return v.Public().Exists(gatewayapi.ConfigKey(p.Key)) })
}

// proxyNodes returns the nodes in service on which the built-in ingress proxy listens.
func proxyNodes(v view.View) []*corev1.Node {
	return slices.DeleteFunc(view.AllOf[*corev1.Node](v.Public(), ""), func(n *corev1.Node) bool {
		return !nodecondition.InService(n) || len(ingressapi.NodeStatusOf(n).Ports) == 0
	})
}

// blockedBackends finds the backends with a pod that NetworkPolicies make unreachable for another node's proxy.
func blockedBackends(v view.View, o api.Object) []rule.Finding {
	v = v.Optional()
	var causes []*messages.Reason
	for _, b := range graph.Backends(v, o) {
		svc := view.Get[*corev1.Service](v, b.Service)
		if svc == nil || len(v.List(networkPolicies, svc.Namespace)) == 0 || len(causes) == reconcile.Named || !isBuiltIn(v, o) {
			continue
		}
		if port, ok := ingress.BackendPort(svc, b.Port); ok {
			if r := blockedForProxy(v, graph.Endpoints(v, svc, &port)); r != nil {
				causes = append(causes, why.Of("backend "+svc.Name, r))
			}
		}
	}
	return rule.First(rule.Causes(backendFailing, causes...))
}

// blockedForProxy explains the first endpoint that NetworkPolicies make unreachable for the proxy of another node,
// or returns nil. A policy can admit a proxy by its pod labels or by its address.
func blockedForProxy(v view.View, endpoints []graph.Endpoint) *messages.Reason {
	for _, e := range first(maxEndpointsBrief, endpoints) {
		i := isolationOf(v, e.Pod, networkingv1.PolicyTypeIngress)
		if i.allows(e, peerMatcher(v, ingressnet.ProxyPod(ingressapi.HTTPPort), "")) {
			continue
		}
		if slices.ContainsFunc(view.Once(v, "proxies", func() []*corev1.Node { return proxyNodes(v) }), func(n *corev1.Node) bool {
			return n.Name != e.Pod.Spec.NodeName && !i.allows(e, peerMatcher(v, nil, ingressnet.ProxyAddressOf(e.Family(), n).String()))
		}) {
			return why.Stuck(catalog.ProxyDenied, "is blocked by %s: the ingress proxies of other nodes cannot reach port %d of pod %s; allow ingress from the pods with the label app.kubernetes.io/name=%s in the namespace %s",
				policyNames(v, i), e.Port, e.Pod.Name, ingressnet.Service.Name, ingressnet.Service.Namespace)
		}
	}
	return nil
}
