package services

import (
	"net/netip"
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// The built-in ingress proxy listens on ports of the nodes, and its own Service records which (its claim).
// This file finds the Services that lose a port to it.

// ingressNodes returns the nodes on which the ingress proxy takes precedence over svc for a port.
func (s *state) ingressNodes(svc *corev1.Service, protocol corev1.Protocol, port int32) (nodes []ingressnet.Node) {
	claim := ingressnet.ClaimOf(reconcile.Lookup(s.hub)(ingressnet.Service))
	if protocol != corev1.ProtocolTCP || !slices.Contains(claim.Ports, uint16(port)) {
		return nil
	}
	for _, record := range s.hub.List("nodes", "") {
		if n := ingressnet.NodeOf(reconcile.Object(record)); claim.Keeps(n, uint16(port), svc.Namespace) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// ingressConflict returns a problem if a node's ingress proxy takes the Service's port at the external address addr.
// For a node port, addr is the zero value, and any node in r.ingress is a conflict.
func (r reservations) ingressConflict(what string, addr netip.Addr) []problem {
	for _, n := range r.ingress {
		if !addr.IsValid() || n.Covers(r.service, addr.Unmap()) {
			return []problem{{catalog.PortTaken, phrase.Format("%s is not forwarded: %s", what, ingressnet.Refusal(n.Name))}}
		}
	}
	return nil
}

// ingressChanged reports whether a change of a Node can alter a conflict with the ingress.
func ingressChanged(hub *journal.Hub, old, current *corev1.Node) bool {
	_, claimed := hub.Get(ingressnet.Service)
	return claimed && !reflect.DeepEqual(ingressnet.NodeOf(old), ingressnet.NodeOf(current))
}

// exposedServices returns the Services that can conflict with the ingress.
func exposedServices(hub *journal.Hub) (keys []api.Key) {
	for _, record := range hub.List("services", "") {
		if ingressnet.IsExposed(journal.MustDecode[*corev1.Service](record)) {
			keys = append(keys, record.Key)
		}
	}
	return keys
}

// explainIngress explains the backends of the ingress's own Service.
func (s *state) explainIngress(svc *corev1.Service) *messages.Reason {
	r := why.Stuck(catalog.NoEndpoints, "has no endpoints: no ready node runs the ingress proxy")
	if slices.ContainsFunc(ownedSlices(s.hub, s.key.Namespace, svc.UID, svc.Name), func(slice *discoveryv1.EndpointSlice) bool { return len(slice.Endpoints) > 0 }) {
		r = why.Done("routes to the nodes' ingress proxies")
	}
	if yielded := ingressnet.ClaimOf(svc).Annotation(); yielded != "" {
		why.Append(r, "; these namespaces have precedence on its ports: %s", yielded)
	}
	return r
}
