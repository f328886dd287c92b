package rules

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/hostrefs"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// This file checks a Service's ready endpoints: whether they listen on the target port, and whether NetworkPolicies
// admit any client.

const (
	// The ready endpoints of a Service port that are checked: for one object, and for a list.
	maxEndpoints      = 20
	maxEndpointsBrief = 2

	maxPorts      = 32          // of one Service
	listenTimeout = time.Minute // for a restarted container to open its ports
)

var connectionsFail = rule.But(catalog.ConnectionsFail, "connections can fail")

// lacksEndpoints reports whether a Service that should select ready pods has none.
func lacksEndpoints(v view.View, svc *corev1.Service) bool {
	if len(svc.Spec.Selector) == 0 || svc.Spec.Type == corev1.ServiceTypeExternalName || sleepingService(svc) {
		return false
	}
	//lint:ignore SA1019 Troupe maintains Endpoints for every Service
	e := view.Named[*corev1.Endpoints](v.Public(), svc.Namespace, svc.Name)
	//lint:ignore SA1019 likewise
	return e == nil || !slices.ContainsFunc(e.Subsets, func(s corev1.EndpointSubset) bool { return len(s.Addresses) > 0 })
}

// workloadsWithoutPods tells a workload that fails to create a Service's pods from one that was scaled down.
func workloadsWithoutPods(v view.View, svc *corev1.Service) []rule.Finding {
	if v.Reason.Code != catalog.WorkloadHasNoPods {
		return nil
	}
	return rule.FollowProblems(connectionsFail, graph.Keys(graph.SelectedWorkloads(v, svc))...)
}

// servicePorts checks that connections to the ready endpoints can succeed. The ports of a headless
// Service, or of one that forwards all ports, are only advisory, so they are not checked.
func servicePorts(v view.View, svc *corev1.Service) (found []rule.Finding) {
	portsAreAdvisory := svc.Spec.ClusterIP == corev1.ClusterIPNone || dockercompat.ForwardsAllPorts(svc)
	if svc.Spec.Type == corev1.ServiceTypeExternalName || portsAreAdvisory || !v.NeedList("pods", svc.Namespace) {
		return nil
	}
	limit := maxEndpoints
	if v.Purpose != view.Single {
		limit = maxEndpointsBrief
	}
	var causes, spare []*messages.Reason
	var unchecked, serves bool
	for _, port := range first(maxPorts, svc.Spec.Ports) {
		var endpoints []graph.Endpoint
		for _, e := range first(limit, graph.Endpoints(v, svc, &port)) {
			if e.Pod != nil && isRestarting(v, e.Pod) { // a closed port says nothing about targetPort
				found = append(found, rule.FollowProblems(connectionsFail, api.KeyOf(e.Pod))...)
			} else {
				endpoints = append(endpoints, e)
			}
		}
		if len(endpoints) == 0 || len(causes)-len(spare) >= reconcile.Named {
			continue
		}
		check := checkSockets(v, endpoints)
		unchecked = unchecked || check.unreachable > 0
		failure := blockedForAll(v, endpoints)
		if check.failed > 0 {
			failure = why.Stuck(catalog.NotListening, "has targetPort %s, but %s", port.TargetPort.String(), check.problem)
			if check.starting == check.failed {
				why.Append(failure, "; it may still be starting, and has no readinessProbe")
				why.Warn(why.As(catalog.Unconfirmed, failure))
			}
		} else if failure == nil {
			serves = true
			failure = secondFamilyFailure(v, svc, &port, limit)
		} else if slices.ContainsFunc(routesTo(v, svc, port), func(route api.Object) bool { return isBuiltIn(v, route) }) {
			why.Warn(why.As(catalog.Unconfirmed, failure)) // its node's proxy can connect, and blockedBackends checks the others
		}
		if failure != nil {
			causes = append(causes, why.Of(fmt.Sprintf("port %d", port.Port), failure))
			if !isNeeded(v, svc, port) {
				spare = append(spare, failure)
			}
		}
	}
	for _, failure := range causes {
		isSpare := serves && slices.Contains(spare, failure)
		if isSpare || judge.IsUntried(v, svc) {
			why.Warn(why.As(catalog.Unconfirmed, failure))
		}
	}
	if unchecked && len(causes) == 0 && v.Reason.State == rule.Done {
		found = append(found, rule.Continue(v.Reason, "; the sockets of some pods could not be checked")...)
	}
	slices.SortStableFunc(causes, judge.WorstFirst)
	return append(found, rule.Causes(connectionsFail, first(reconcile.Named, causes)...)...)
}

// isNeeded reports whether a route uses port, or else whether it is the first. Charts declare further ports for
// features that are turned off, such as metrics.
func isNeeded(v view.View, svc *corev1.Service, port corev1.ServicePort) bool {
	if len(graph.Sources(v, svc)) == 0 {
		return port.Name == svc.Spec.Ports[0].Name
	}
	return len(routesTo(v, svc, port)) > 0
}

// sparePortName makes a targetPort name that no pod declares a hint, if all needed ports have endpoints, or no
// client has tried the Service.
func sparePortName(v view.View, svc *corev1.Service) []rule.Finding {
	fails := func(port corev1.ServicePort) bool {
		return isNeeded(v, svc, port) && len(graph.Endpoints(v, svc, &port)) == 0
	}
	lacksAddress := svc.Spec.Type == corev1.ServiceTypeLoadBalancer && len(svc.Status.LoadBalancer.Ingress) == 0
	if v.Reason.Code != catalog.TargetPortMissing || lacksAddress {
		return nil
	}
	isSpare := len(svc.Spec.Ports) > 1 && !slices.ContainsFunc(svc.Spec.Ports, fails)
	if !isSpare && !judge.IsUntried(v, svc) {
		return nil
	}
	return rule.Restate(v.Reason, &messages.Reason{State: rule.Waiting, Severity: rule.Info})
}

// routesTo returns the Ingresses and routes of its namespace that use a port of svc.
func routesTo(v view.View, svc *corev1.Service, port corev1.ServicePort) (routes []api.Object) {
	for _, b := range graph.BackendsIn(v, svc.Namespace)[api.KeyOf(svc)] {
		if used, ok := ingress.BackendPort(svc, b.Port); ok && used.Port == port.Port {
			routes = append(routes, v.Object(b.From))
		}
	}
	return routes
}

// isRestarting reports whether a container of p is being stopped, or has just been restarted.
func isRestarting(v view.View, p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool {
		if c.State.Running == nil {
			return false
		}
		started := c.State.Running.StartedAt
		// The Event of the previous run's stop can be from the same second.
		_, stopping := stopSince(v, p, c.Name, metav1.NewTime(started.Add(time.Second)))
		return stopping || c.RestartCount > 0 && v.Now.Sub(started.Time) < listenTimeout
	})
}

// blockedForAll explains the first endpoint to which NetworkPolicies let no pod connect, or returns nil.
func blockedForAll(v view.View, endpoints []graph.Endpoint) *messages.Reason {
	exists := func(namespace string, peer networkingv1.NetworkPolicyPeer) bool {
		// Once the request has timed out, skip the search and assume that a client exists, which reports no problem.
		return v.Context().Err() != nil || peerExists(v, namespace, peer)
	}
	for _, e := range endpoints {
		// The cases get stricter: do the rules allow any client, one of the endpoint's IP family, and one that exists?
		switch i := isolationOf(v, e.Pod, networkingv1.PolicyTypeIngress); {
		case !i.allows(e, anyPeer):
			return why.Stuck(catalog.IngressDenied, "is blocked by %s: no ingress rule allows %s port %d of pod %s, so only the pod's own node can connect", policyNames(v, i), e.Protocol, e.Port, e.Pod.Name)
		case !i.allows(e, func(_ string, peer networkingv1.NetworkPolicyPeer) bool { return !hasOtherFamily(peer, e.Family()) }):
			return why.Stuck(catalog.IngressDenied, "is blocked by %s: no ingress rule allows %s clients of port %d of pod %s%s", policyNames(v, i), e.Family(), e.Port, e.Pod.Name, familyHint(v, i, e.Pod.Namespace, e))
		case !i.allows(e, exists):
			return why.Warn(why.Waiting(catalog.NoAllowedClient, "is blocked by %s: the ingress rules for %s port %d of pod %s select no existing pod as a client", policyNames(v, i), e.Protocol, e.Port, e.Pod.Name))
		}
	}
	return nil
}

func externalName(v view.View, svc *corev1.Service) []rule.Finding {
	if svc.Spec.Type == corev1.ServiceTypeExternalName {
		if r := brokenAlias(v, svc); r != nil {
			return rule.Causes(connectionsFail, why.Of("its externalName", r))
		}
	}
	return nil
}

// brokenAlias explains an ExternalName that cannot resolve, or returns nil.
func brokenAlias(v view.View, svc *corev1.Service) *messages.Reason {
	target := strings.TrimSuffix(svc.Spec.ExternalName, ".")
	if _, err := netip.ParseAddr(target); err == nil {
		// Not an error, because the ingress proxy can use an IP address.
		return why.Waiting(catalog.AliasIsAddress, "is an IP address, which pods look up as a name: use a Service without a selector, and an EndpointSlice")
	}
	key, ok := hostrefs.Service(target, svc.Namespace, v.Domain)
	if !ok {
		return nil
	}
	switch full := key.Name + "." + key.Namespace + ".svc." + v.Domain; {
	case target == full && v.Object(key) == nil:
		return why.Stuck(catalog.ServiceNotFound, "names the Service %s, which does not exist: correct the name", key)
	case target != full && v.Object(key) != nil && key != api.KeyOf(svc):
		return why.Warn(why.Stuck(catalog.ServiceNotFound, "is not fully qualified, and no search path applies to it: write %s", full))
	}
	return nil
}
