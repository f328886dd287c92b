package reasons

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// This file finds out why the backends of an Ingress or a Gateway API route fail, for "troupe why".

// routeBackend is a Service port to which an Ingress or a route sends requests.
type routeBackend struct {
	service api.Key
	port    networkingv1.ServiceBackendPort
}

// backends returns the first backends of an Ingress or a route whose Services exist and are visible to the user.
func (t *routeChecker) backends(o api.Object) (all []routeBackend) {
	add := func(namespace, name string, port networkingv1.ServiceBackendPort) {
		b := routeBackend{api.Key{Resource: services, Namespace: namespace, Name: name}, port}
		if len(all) < maxBackends && !slices.Contains(all, b) && t.exists(b.service) && t.viewer.CanRead(b.service) {
			all = append(all, b)
		}
	}
	if ing, ok := o.(*networkingv1.Ingress); ok {
		for _, b := range ingressapi.Backends(ing) {
			if b.Service != nil {
				add(ing.Namespace, b.Service.Name, b.Service.Port)
			}
		}
	}
	for _, rule := range t.routeSpec(o).Rules {
		for _, b := range rule.BackendRefs {
			if b.Is("", "Service") && (b.Weight == nil || *b.Weight > 0) {
				add(cmp.Or(b.Namespace, o.GetNamespace()), b.Name, networkingv1.ServiceBackendPort{Number: b.Port})
			}
		}
	}
	return all
}

// isBuiltIn reports whether the built-in proxy serves an Ingress or a route.
func (t *routeChecker) isBuiltIn(o api.Object) bool {
	if ing, ok := o.(*networkingv1.Ingress); ok {
		return t.ingresses().Serves(ing)
	}
	return slices.ContainsFunc(t.parents(o), func(p routeParent) bool { return t.exists(gatewayapi.ConfigKey(p.key)) })
}

// proxyNodes returns the nodes in service on which the built-in ingress proxy listens.
func (q *inquiry) proxyNodes() []*corev1.Node {
	return slices.DeleteFunc(reconcile.Objects[*corev1.Node](q.list("nodes", "")), func(n *corev1.Node) bool {
		return !nodecondition.InService(n) || len(ingressapi.NodeStatusOf(n).Ports) == 0
	})
}

// blockedBackends explains the backends with a pod that NetworkPolicies make unreachable for another node's proxy.
func (t *routeChecker) blockedBackends(o api.Object) (causes []*messages.Reason) {
	for _, b := range t.backends(o) {
		namespace := b.service.Namespace
		// reconcile.Named is the maximum number of causes that an explanation lists.
		if len(t.list(networkPolicies, namespace)) == 0 || len(causes) == reconcile.Named || !t.isBuiltIn(o) ||
			!t.viewer.CanList("pods", namespace) || !t.viewer.CanList(networkPolicies, namespace) {
			continue
		}
		svc := t.object(b.service).(*corev1.Service)
		if port, ok := ingress.BackendPort(svc, b.port); ok {
			if r := t.blockedForProxy(t.readyEndpoints(svc, &port)); r != nil {
				causes = append(causes, why.Of("backend "+svc.Name, r))
			}
		}
	}
	return causes
}

// blockedForProxy explains the first endpoint that NetworkPolicies make unreachable for the proxy of another node,
// or returns nil. A policy can admit a proxy by its pod labels or by its address.
func (t *routeChecker) blockedForProxy(endpoints []endpoint) *messages.Reason {
	for _, e := range endpoints[:min(len(endpoints), maxEndpointsBrief)] {
		i := t.isolationOf(e.pod, networkingv1.PolicyTypeIngress)
		if i.allows(e.target, t.peerMatcher(ingressnet.ProxyPod(ingressapi.HTTPPort), "")) {
			continue
		}
		if slices.ContainsFunc(t.proxies(), func(n *corev1.Node) bool {
			return n.Name != e.pod.Spec.NodeName && !i.allows(e.target, t.peerMatcher(nil, ingressnet.ProxyAddressOf(e.family(), n).String()))
		}) {
			return why.Stuck("ProxyDenied", "is blocked by %s: the ingress proxies of other nodes cannot reach port %d of pod %s; allow ingress from the pods with the label app.kubernetes.io/name=%s in the namespace %s",
				t.policyNames(i), e.port, e.pod.Name, ingressnet.Service.Name, ingressnet.Service.Namespace)
		}
	}
	return nil
}

// failedEndpoint returns the endpoint that an observation of [RouteObserver] names, if the user can read its pod.
func (d *diagnosis) failedEndpoint(observation *messages.Reason) (endpoint, bool) {
	for _, part := range observation.Parts {
		key := api.Key{Resource: part.Resource, Namespace: part.Namespace, Name: part.Name}
		svc, ok := d.object(key).(*corev1.Service)
		if !ok || !d.viewer.CanRead(key) {
			continue
		}
		for _, port := range svc.Spec.Ports {
			for _, e := range d.readyEndpoints(svc, &port) {
				if e.pod != nil && net.JoinHostPort(e.address, strconv.Itoa(int(e.port))) == part.Text {
					return e, d.viewer.CanRead(api.KeyOf(e.pod))
				}
			}
		}
	}
	return endpoint{}, false
}

// traceObservation adds the log of the pod behind an observation, and returns the failing pod or nodes that explain it.
func (d *diagnosis) traceObservation(ctx context.Context, observation *messages.Reason) []*messages.Reason {
	e, ok := d.failedEndpoint(observation)
	if !ok {
		return nil
	}
	suspects := []api.Key{api.KeyOf(e.pod)}
	if observation.Code == backendUnreachable {
		suspects = []api.Key{{Resource: "nodes", Name: e.pod.Spec.NodeName}, {Resource: "nodes", Name: observation.Node}}
	} else {
		serving := slices.IndexFunc(e.pod.Spec.Containers, func(c corev1.Container) bool {
			return slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.ContainerPort == e.port })
		})
		container := &e.pod.Spec.Containers[max(serving, 0)] // the first, if none declares the port
		observation.Output = d.readLog(ctx, LogQuery{Pod: api.KeyOf(e.pod), Container: container.Name, Lines: logLines})
		why.Append(observation, " (pod %s)", e.pod.Name)
		// A 403 or 404 can mean that a volume is mounted over the image's directory with the files to serve.
		if observation.Code == "RequestsRejected" && (strings.Contains(observation.Text, "status 403;") || strings.Contains(observation.Text, "status 404;")) {
			why.Append(observation, "%s", hidingMounts(container, observation.Output))
		}
		if len(observation.Output) > 0 {
			why.Append(observation, "%s", phrase.LastOutput(summaryLine(observation.Output)))
		}
		if observation.Code == "BackendErrors" {
			// The log may point to a known mistake in the pod's spec. The empty argument is the container's start
			// error.
			d.addMistake(observation, e.pod, container, "")
		}
	}
	suspects = slices.DeleteFunc(suspects, func(key api.Key) bool { return !d.exists(key) || !d.viewer.CanRead(key) })
	return slices.DeleteFunc(d.explainFailing(ctx, suspects...), func(c *messages.Reason) bool { return !needsAttention(rolledUp(c)) })
}
