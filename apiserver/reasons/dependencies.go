package reasons

import (
	"context"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/hostrefs"
	"github.com/troupe-sh/troupe/messages"
)

// This file checks whether a pod can reach the Services whose host names appear in its spec, for "troupe why".

// dependency is a Service that a pod's spec names.
type dependency struct {
	hostrefs.Ref
	service *corev1.Service
}

// dependencies returns the Services named in p's spec that the user could check with "why --from". A pod's own Service is
// omitted: the pod usually advertises that address.
func (q *inquiry) dependencies(p *corev1.Pod) (all []dependency) {
	if p.Status.PodIP == "" || api.Ended(p.Status.Phase) || p.DeletionTimestamp != nil {
		return nil
	}
	for _, ref := range hostrefs.InSpec(&p.Spec) {
		key, ok := hostrefs.Service(ref.Host, p.Namespace, q.deps.Domain)
		if !ok || !q.viewer.CanRead(key) || !q.viewer.CanList("pods", key.Namespace) {
			continue
		}
		svc, ok := q.object(key).(*corev1.Service)
		aliased := slices.ContainsFunc(p.Spec.HostAliases, func(a corev1.HostAlias) bool { return slices.Contains(a.Hostnames, ref.Host) })
		if ok && !aliased && svc.Spec.Type != corev1.ServiceTypeExternalName && !selectsPod(svc, p) {
			all = append(all, dependency{ref, svc})
		}
	}
	return all
}

func selectsPod(svc *corev1.Service, p *corev1.Pod) bool {
	for name, value := range svc.Spec.Selector {
		if p.Labels[name] != value {
			return false
		}
	}
	return svc.Namespace == p.Namespace && len(svc.Spec.Selector) > 0
}

// unreachableDependencies explains the addresses in a pod's spec to which it cannot connect even
// if the Service works. It reads only stored objects.
func (q *inquiry) unreachableDependencies(p *corev1.Pod) (causes []*messages.Reason) {
	for _, d := range q.dependencies(p) {
		if r := q.connectionObstacle(p, d); r != nil && len(causes) < reconcile.Named {
			causes = append(causes, why.Of(d.Where, why.Warn(why.Stuck(why.Code(r.Code), "names %s, but %s", d.Host, why.TextOf(r)))))
		}
	}
	return causes
}

// connectionObstacle runs the checks of "why --from" that depend on the client p: its DNS policy, the port and
// NetworkPolicies. It returns the first failure, or nil.
func (q *inquiry) connectionObstacle(p *corev1.Pod, d dependency) *messages.Reason {
	fallsBackToHost := p.Spec.DNSPolicy == corev1.DNSClusterFirst && p.Spec.HostNetwork
	usesHostDNS := p.Spec.DNSConfig == nil && (p.Spec.DNSPolicy == corev1.DNSDefault || fallsBackToHost)
	hasPort := d.Port == 0 || slices.ContainsFunc(d.service.Spec.Ports, func(p corev1.ServicePort) bool { return int(p.Port) == d.Port })
	if !usesHostDNS && hasPort {
		policies := len(q.list(networkPolicies, p.Namespace)) + len(q.list(networkPolicies, d.service.Namespace))
		if policies == 0 {
			return nil // none of the checks can fail
		}
	}
	c := &connection{inquiry: q, client: p, service: d.service, serviceKey: api.KeyOf(d.service), request: &messages.CheckConnection{Host: d.Host}}
	if d.Port != 0 {
		c.request.Port = strconv.Itoa(d.Port)
	}
	steps := []func(context.Context) *messages.Reason{c.checkService, c.checkEgress, c.checkIngress}
	if usesHostDNS {
		steps = []func(context.Context) *messages.Reason{c.checkDNS}
	}
	for _, step := range steps {
		switch r := step(context.Background()); r.State { // these steps query no node
		case stateStuck:
			return r
		case stateUnknown:
			return nil
		}
		if c.endpoints == nil && c.port != nil { // checkService has found the port; the policy checks need its endpoints
			c.endpoints = q.readyEndpoints(c.service, c.port)
			c.endpoints = c.endpoints[:min(len(c.endpoints), maxEndpointsBrief)]
		}
	}
	return nil
}

// addDependencies adds the Services that a pod cannot use. One without endpoints is a cause if the
// pod's app fails, and otherwise a note.
func (d *diagnosis) addDependencies(ctx context.Context, r *messages.Reason, p *corev1.Pod) {
	appFails := slices.ContainsFunc(r.Causes, func(c *messages.Reason) bool {
		return needsAttention(c) && slices.Contains([]string{"ProbeFailed", "InitContainerRunning", "ContainerRestarted", "ContainerFailed", why.CrashLoopBackOff}, c.Code)
	})
	addProblem(r, "DependencyUnreachable", "it cannot connect to a Service", d.unreachableDependencies(p)...)
	for _, needed := range d.dependencies(p) {
		if svc := needed.service; len(svc.Spec.Selector) > 0 && !hasReadyEndpoint(d.snapshot, svc) && !sleepingService(svc) {
			r.Notes = append(r.Notes, why.Of(needed.Where, why.Done("names the Service %s, which has no ready endpoint", api.KeyOf(svc))))
			if appFails {
				failures := d.explainFailing(ctx, api.KeyOf(svc))
				r.Causes = append(r.Causes, failures...)
			}
		}
	}
}

// brokenAlias explains an ExternalName that cannot resolve, or returns nil.
func (q *inquiry) brokenAlias(svc *corev1.Service) *messages.Reason {
	target := strings.TrimSuffix(svc.Spec.ExternalName, ".")
	if _, err := netip.ParseAddr(target); err == nil {
		// Not an error, because the ingress proxy can use an IP address.
		return why.Waiting("AliasIsAddress", "is an IP address, which pods look up as a name: use a Service without a selector, and an EndpointSlice")
	}
	key, ok := hostrefs.Service(target, svc.Namespace, q.deps.Domain)
	if !ok || !q.viewer.CanRead(key) {
		return nil
	}
	switch full := key.Name + "." + key.Namespace + ".svc." + q.deps.Domain; {
	case target == full && q.object(key) == nil:
		return why.Stuck("ServiceNotFound", "names the Service %s, which does not exist: correct the name", key)
	case target != full && q.object(key) != nil && key != api.KeyOf(svc):
		return why.Warn(why.Stuck("ServiceNotFound", "is not fully qualified, and no search path applies to it: write %s", full))
	}
	return nil
}
