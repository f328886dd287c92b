package reasons

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/messages"
)

// This file checks a Service's ready endpoints for "troupe why": whether they listen on the target port, and
// whether NetworkPolicies admit any client.

const (
	endpointSlices = "endpointslices.discovery.k8s.io"

	// The ready endpoints of a Service port that are checked: for one object, and for a list.
	maxEndpoints      = 20
	maxEndpointsBrief = 2

	maxPorts    = 32 // of one Service
	maxBackends = 20 // Services of one Ingress
)

// endpoint is a ready endpoint of a Service port.
type endpoint struct {
	target
	node string
}

// readyEndpoints is [inquiry.readyEndpointsOf] for the Service's primary family.
func (q *inquiry) readyEndpoints(svc *corev1.Service, port *corev1.ServicePort) []endpoint {
	return q.readyEndpointsOf(clusternet.ServiceFamilies(svc)[0], svc, port)
}

// readyEndpointsOf returns the endpoints that the Service rules of a family use for a port, sorted by address.
func (q *inquiry) readyEndpointsOf(f clusternet.Family, svc *corev1.Service, port *corev1.ServicePort) (all []endpoint) {
	records := q.snapshot.Index(api.OwnedBy(svc.UID), endpointSlices)
	if len(svc.Spec.Selector) == 0 {
		records = q.list(endpointSlices, svc.Namespace)
	}
	for _, record := range records {
		slice, ok := reconcile.Object(record).(*discoveryv1.EndpointSlice)
		belongsToService := ok && slice.Namespace == svc.Namespace && slice.Labels[discoveryv1.LabelServiceName] == svc.Name
		if !belongsToService || (slice.AddressType == discoveryv1.AddressTypeIPv6) != (f == clusternet.IPv6) {
			continue
		}
		number := port.Port // a headless Service translates nothing
		if svc.Spec.ClusterIP != corev1.ClusterIPNone {
			i := slices.IndexFunc(slice.Ports, func(p discoveryv1.EndpointPort) bool { return ptr.Deref(p.Name, "") == port.Name && p.Port != nil })
			if i < 0 {
				continue
			}
			number = *slice.Ports[i].Port
		}
		for _, e := range slice.Endpoints {
			if len(e.Addresses) == 0 || !ptr.Deref(e.Conditions.Ready, true) {
				continue
			}
			one := endpoint{target{address: e.Addresses[0], port: number, protocol: port.Protocol}, ptr.Deref(e.NodeName, "")}
			if ref := e.TargetRef; ref != nil && ref.Kind == "Pod" {
				// Only in the Service's namespace: users write EndpointSlices, and can name any pod in them.
				if p, ok := q.object(api.Key{Resource: "pods", Namespace: svc.Namespace, Name: ref.Name}).(*corev1.Pod); ok && f.PodIP(&p.Status).String() == one.address {
					one.pod = p
				}
			}
			all = append(all, one)
		}
	}
	slices.SortFunc(all, func(a, b endpoint) int { return strings.Compare(a.address, b.address) })
	return all
}

// socketCheck is the result of checking the sockets behind some endpoints.
type socketCheck struct {
	problem          string // of the first endpoint that does not listen
	failed, verified int
	unreachable      int // endpoints whose node did not respond
}

// checkSockets queries the nodes of endpoints concurrently. The user must be able to list the pods.
func (q *inquiry) checkSockets(ctx context.Context, endpoints []endpoint) (c socketCheck) {
	lists := make([]*messages.SocketList, len(endpoints))
	errs := make([]error, len(endpoints))
	var queries sync.WaitGroup
	for i, e := range endpoints {
		if e.pod != nil && socketsAreConclusive(e.pod, e.protocol) {
			queries.Go(func() { lists[i], errs[i] = q.sockets(ctx, e.pod) })
		}
	}
	queries.Wait()
	for i, e := range endpoints {
		switch {
		case errs[i] != nil:
			c.unreachable++
		case lists[i] == nil: // not queried
		default:
			problem := notListening(e.pod, lists[i], e.target)
			if problem == "" {
				c.verified++
				continue
			}
			c.failed++
			if c.problem == "" {
				c.problem = problem
			}
		}
	}
	if c.failed > 0 && c.verified > 0 {
		c.problem += fmt.Sprintf(" (%d of %d checked pods)", c.failed, c.failed+c.verified)
	}
	return c
}

// refineService checks that connections to the ready endpoints can succeed. The ports of a headless
// Service are only advisory, so they are not checked.
func (d *diagnosis) refineService(ctx context.Context, r *messages.Reason, svc *corev1.Service) {
	if r.Code == "NoReadyEndpoints" && len(r.Causes) > 0 { // as severe as its pods, which may be starting normally
		r.Severity = messages.Severity_SEVERITY_INFO
	}
	if r.Code == "NoPods" && metav1.GetControllerOfNoCopy(svc) != nil { // such as a database operator's Service for replicas
		r.Severity = messages.Severity_SEVERITY_INFO
	}
	if svc.Spec.Type == corev1.ServiceTypeExternalName {
		if cause := d.brokenAlias(svc); cause != nil {
			addProblem(r, "ConnectionsFail", "connections can fail", why.Of("its externalName", cause))
		}
		return
	}
	if svc.Spec.ClusterIP == corev1.ClusterIPNone || !d.viewer.CanList("pods", svc.Namespace) {
		return
	}
	limit := maxEndpoints
	if d.forList {
		limit = maxEndpointsBrief
	}
	var causes []*messages.Reason
	unchecked := false
	for i := range min(len(svc.Spec.Ports), maxPorts) {
		port := &svc.Spec.Ports[i]
		name := fmt.Sprintf("port %d", port.Port)
		endpoints := d.readyEndpoints(svc, port)
		endpoints = endpoints[:min(len(endpoints), limit)]
		if len(endpoints) == 0 || len(causes) >= reconcile.Named {
			continue
		}
		check := d.checkSockets(ctx, endpoints)
		if check.failed > 0 {
			causes = append(causes, why.Of(name, why.Stuck("NotListening", "has targetPort %s, but %s", port.TargetPort.String(), check.problem)))
		}
		unchecked = unchecked || check.unreachable > 0
		if blocked := d.blockedForAll(ctx, endpoints); blocked != nil {
			causes = append(causes, why.Of(name, blocked))
		} else if check.failed == 0 {
			if r := d.secondFamilyFailure(ctx, svc, port, limit); r != nil {
				causes = append(causes, why.Of(name, r))
			}
		}
	}
	addProblem(r, "ConnectionsFail", "connections can fail", causes...)
	if unchecked && r.State == stateDone {
		why.Append(r, "; the sockets of some pods could not be checked")
	}
}

// hasOtherReadyPods reports whether r is about a Service that has ready pods besides the pod of cause.
func hasOtherReadyPods(r, cause *messages.Reason) bool {
	return r.Resource == services && r.Code == "PodsNotReady" && cause.Resource == "pods"
}

func limitToWarning(r *messages.Reason) {
	r.Severity = min(r.Severity, messages.Severity_SEVERITY_WARNING)
	for _, c := range r.Causes {
		limitToWarning(c)
	}
}

// blockedForAll explains the first endpoint to which NetworkPolicies let no pod connect, or returns nil.
func (q *inquiry) blockedForAll(ctx context.Context, endpoints []endpoint) *messages.Reason {
	exists := func(namespace string, peer networkingv1.NetworkPolicyPeer) bool {
		// Once the request has timed out, skip the search and assume that a client exists, which reports no problem.
		return ctx.Err() != nil || q.peerExists(namespace, peer)
	}
	for _, e := range endpoints {
		// The cases get stricter: do the rules allow any client, one of the endpoint's IP family, and one that exists?
		switch i := q.isolationOf(e.pod, networkingv1.PolicyTypeIngress); {
		case !i.allows(e.target, anyPeer):
			return why.Stuck("IngressDenied", "is blocked by %s: no ingress rule allows %s port %d of pod %s, so only the pod's own node can connect", q.policyNames(i), e.protocol, e.port, e.pod.Name)
		case !i.allows(e.target, func(_ string, peer networkingv1.NetworkPolicyPeer) bool { return !hasOtherFamily(peer, e.family()) }):
			return why.Stuck("IngressDenied", "is blocked by %s: no ingress rule allows %s clients of port %d of pod %s%s", q.policyNames(i), e.family(), e.port, e.pod.Name, q.familyHint(i, e.pod.Namespace, e))
		case !i.allows(e.target, exists):
			return why.Warn(why.Waiting("NoAllowedClient", "is blocked by %s: the ingress rules for %s port %d of pod %s select no existing pod as a client", q.policyNames(i), e.protocol, e.port, e.pod.Name))
		}
	}
	return nil
}
