package addresses

import (
	"cmp"
	"net/netip"
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// This file converts API objects to the inputs of the floating address planner in state.go, and selects the
// changes that require a new plan.

const endpointSlices = "endpointslices.discovery.k8s.io"

// Resources are those that the controller follows.
var Resources = []string{"nodes", "namespaces", "services", endpointSlices, api.ConfigMaps, ingressapi.Ingresses}

func oldestFirst[T api.Object](all []T) []T {
	return slices.SortedStableFunc(slices.Values(all), func(a, b T) int {
		return a.GetCreationTimestamp().Compare(b.GetCreationTimestamp().Time)
	})
}

func (config Config) nodeOf(n *corev1.Node) node {
	_, excluded := n.Labels[corev1.LabelNodeExcludeBalancers]
	out := node{
		name: n.Name, journalID: n.Annotations[api.JournalAnnotation], cordoned: n.Spec.Unschedulable, excluded: excluded,
		refusal: floating.Refusal(n.Labels[floating.RefusalLabel]), ingressPorts: len(ingressapi.NodeStatusOf(n).ForIngresses().Ports),
		ready: nodecondition.InService(n), witness: witness.Is(n), failureTimeout: liveness.Patience{Silence: config.Silence}.For(n).Silence,
		onTrial: liveness.UpgradeTimeout(n) > 0, cutOff: nodecheck.PodNetwork.HasTainted(n),
	}
	dualStack := clusternet.OfNode(n).IPv6
	for _, a := range mesh.HostAddresses(n) {
		if ip, err := netip.ParseAddr(a.Address); err == nil && a.Type == corev1.NodeInternalIP && (ip.Is4() || dualStack) {
			out.addresses = append(out.addresses, ip)
		}
	}
	out.addresses = append(out.addresses, api.ReservedOf(n).Addresses...)
	slices.SortStableFunc(out.addresses, func(a, b netip.Addr) int { return a.BitLen() - b.BitLen() })
	return out
}

// settingsOf returns the servers' pool settings, oldest server first.
func settingsOf(nodes []*corev1.Node) (all []poolSetting) {
	for _, n := range oldestFirst(nodes) {
		if text := n.Annotations[floating.PoolAnnotation]; text != "" {
			if pool, err := floating.ParsePool(text); err == nil {
				all = append(all, poolSetting{n.Name, pool})
			}
		}
	}
	return all
}

// recoverTable rebuilds a deleted or damaged table from the nodes' grants, so that no address changes.
func recoverTable(nodes []*corev1.Node) (t floating.Table) {
	for _, n := range nodes {
		for _, g := range floating.GrantsOf(n) {
			t.Allocations = append(t.Allocations, floating.Allocation{Address: g.Address, Owner: g.Owner, Node: n.Name, Generation: g.Generation})
		}
	}
	return t
}

func hasLocalPolicy(svc *corev1.Service) bool {
	return svc != nil && svc.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
}

func prefersLocalEndpoints(svc *corev1.Service) bool {
	return svc != nil && dockercompat.KeepsClientAddress(svc)
}

func externalIPs(svc *corev1.Service) (all []netip.Addr) {
	if svc == nil {
		return nil
	}
	for _, ip := range svc.Spec.ExternalIPs {
		if a, err := netip.ParseAddr(ip); err == nil {
			all = append(all, a.Unmap())
		}
	}
	return all
}

// serviceRequests returns the requests of the LoadBalancer Services, oldest first.
func serviceRequests(replica *journal.State, pool floating.Pool) (all []request) {
	services := slices.DeleteFunc(journal.MustList[*corev1.Service](replica, ""), func(svc *corev1.Service) bool {
		return !api.WantsBuiltInBalancer(svc)
	})
	for _, svc := range oldestFirst(services) {
		var endpoints, preferred map[string]bool
		if hasLocalPolicy(svc) {
			endpoints = servingNodes(replica, svc)
		} else if prefersLocalEndpoints(svc) {
			preferred = servingNodes(replica, svc)
		}
		for _, r := range pool.Serves(floating.RequestsOf(svc)) {
			all = append(all, request{Request: r, endpoints: endpoints, preferred: preferred})
		}
	}
	return all
}

// servingNodes returns the nodes with a serving endpoint of svc, by the rules of netproxy/ruleset. The value is
// true if one of the node's endpoints is ready.
func servingNodes(replica *journal.State, svc *corev1.Service) map[string]bool {
	nodes := map[string]bool{}
	for _, slice := range journal.MustList[*discoveryv1.EndpointSlice](replica, svc.Namespace) {
		if slice.Labels[discoveryv1.LabelServiceName] != svc.Name {
			continue
		}
		for _, e := range slice.Endpoints {
			ready, name := ptr.Deref(e.Conditions.Ready, true), ptr.Deref(e.NodeName, "")
			draining := ptr.Deref(e.Conditions.Serving, false) && ptr.Deref(e.Conditions.Terminating, false)
			if ready || draining {
				nodes[name] = nodes[name] || ready
			}
		}
	}
	return nodes
}

// affectsPlan reports whether a change may affect a decision. Until a server sets --address-pool or an allocation
// table exists (configured), only the arrival of either does.
func (config Config) affectsPlan(c journal.Changed, configured bool) bool {
	hub, key := config.Hub, cmp.Or(c.New, c.Old).Key
	if key.Resource == api.ConfigMaps || !configured && key.Resource != "nodes" {
		return key == floating.Key || configured && gatewayapi.IsConfig(key)
	}
	if key.Resource == floating.IngressSettingsKey.Resource {
		return key == floating.IngressSettingsKey
	}
	if key.Resource == ingressapi.Ingresses {
		// A new Ingress matters only while the ingress has no address.
		return c.Old == nil && !floating.Read(hub).AddressOf(floating.Ingress).IsValid()
	}
	was, is := reconcile.Object(c.Old), reconcile.Object(c.New)
	switch key.Resource {
	case "nodes":
		oldObj, _ := was.(*corev1.Node)
		newObj, _ := is.(*corev1.Node)
		if !configured {
			return newObj != nil && newObj.Annotations[floating.PoolAnnotation] != ""
		}
		if oldObj == nil || newObj == nil {
			return true
		}
		differs := func(key string) bool { return oldObj.Annotations[key] != newObj.Annotations[key] }
		annotationsChanged := differs(ingressapi.NodeAnnotation) || differs(floating.PoolAnnotation) || differs(floating.GrantsAnnotation)
		return annotationsChanged || !reflect.DeepEqual(config.nodeOf(oldObj), config.nodeOf(newObj))
	case "services":
		oldObj, _ := was.(*corev1.Service)
		newObj, _ := is.(*corev1.Service)
		before, after := floating.RequestsOf(oldObj), floating.RequestsOf(newObj)
		if !reflect.DeepEqual(before, after) {
			return true
		}
		samePolicy := hasLocalPolicy(oldObj) == hasLocalPolicy(newObj) && prefersLocalEndpoints(oldObj) == prefersLocalEndpoints(newObj)
		policyChanged := len(after) > 0 && !samePolicy
		return policyChanged || !slices.Equal(externalIPs(oldObj), externalIPs(newObj))
	}
	// An EndpointSlice matters only for a Service that requests an address, and needs or prefers local endpoints.
	return slices.ContainsFunc([]api.Object{was, is}, func(slice api.Object) bool {
		if slice == nil {
			return false
		}
		name := slice.GetLabels()[discoveryv1.LabelServiceName]
		svc := journal.MustGet[*corev1.Service](hub, key.Namespace, name)
		_, requests := floating.RequestOf(svc)
		return requests && (hasLocalPolicy(svc) || prefersLocalEndpoints(svc))
	})
}
