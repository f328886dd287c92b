package proxy

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// This file tracks Services and EndpointSlices, as kube-proxy does. It decides which Services a change affects.

// The resources that rules come from.
const (
	services       = "services"
	nodes          = "nodes" // for this node's zone, and every node's reserved endpoints and taints
	endpointSlices = "endpointslices.discovery.k8s.io"
)

// state holds the inputs of the Services' rules. Its methods read no clock and do no I/O.
type state struct {
	node                string
	zone                string
	sites               mesh.Sites
	services            map[string]*service     // by namespace/name; a deleted Service stays until its actor stops
	owners              map[api.Key]string      // the Service of each EndpointSlice
	pending             map[string]bool         // Services whose rules are being computed
	lastWorkNumber      uint64                  // of the last Work
	reserved            map[string]api.Reserved // by node; replaced, never modified, because children read it
	reservedAnnotations map[string]string       // the annotations that reserved was read from

	ingressClaim ingressnet.Claim           // the ports that the ingress reserves
	ingressNodes map[string]ingressnet.Node // all nodes; replaced, never modified

	unreachable nodecheck.Unreachable
}

// service tracks a Service and its actor.
type service struct {
	object     *corev1.Service // nil: gone
	slices     map[string]*discoveryv1.EndpointSlice
	ready      bool                // the actor has sent Hello
	workNumber uint64              // results with another number are outdated
	check      ruleset.HealthCheck // as currently served

	last      netproxy.Computed // the actor's last result
	suspended bool              // the actor has exceeded its restart limit
}

func newState(node string) *state {
	return &state{
		node: node, services: map[string]*service{}, owners: map[api.Key]string{}, pending: map[string]bool{},
		reservedAnnotations: map[string]string{}, ingressNodes: map[string]ingressnet.Node{}, unreachable: nodecheck.Unreachable{},
	}
}

// changesTo converts a full list to changes. Known objects that it omits are treated as deleted.
func (s *state) changesTo(objects []api.Object) []feed.ObjectChange {
	changes := make([]feed.ObjectChange, 0, len(objects))
	present := map[api.Key]bool{}
	for _, o := range objects {
		key := api.KeyOf(o)
		present[key] = true
		changes = append(changes, feed.ObjectChange{Key: key, Object: o})
	}
	for _, name := range slices.Sorted(maps.Keys(s.services)) {
		v := s.services[name]
		namespace, short, _ := strings.Cut(name, "/")
		key := api.Key{Resource: services, Namespace: namespace, Name: short}
		if v.object != nil && !present[key] {
			changes = append(changes, feed.ObjectChange{Key: key})
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(s.owners), api.Key.Compare) {
		if !present[key] {
			changes = append(changes, feed.ObjectChange{Key: key})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.ingressNodes)) {
		if key := (api.Key{Resource: nodes, Name: name}); !present[key] {
			changes = append(changes, feed.ObjectChange{Key: key})
		}
	}
	return changes
}

// trackReserved records the changed nodes' reserved endpoints, which Services must not take over. It adds the
// Services that these may affect to touched.
func (s *state) trackReserved(changes []feed.ObjectChange, touched map[string]bool) {
	var next map[string]api.Reserved
	localChanged := false
	for _, c := range changes {
		if c.Key.Resource != nodes {
			continue
		}
		node, text := &corev1.Node{}, ""
		if n, ok := c.Object.(*corev1.Node); ok {
			node, text = n, n.Annotations[api.ReservedAnnotation]
		}
		if text == s.reservedAnnotations[c.Key.Name] {
			continue
		}
		if next == nil {
			next = map[string]api.Reserved{}
			maps.Copy(next, s.reserved)
		}
		next[c.Key.Name] = api.ReservedOf(node)
		s.reservedAnnotations[c.Key.Name] = text
		if text == "" {
			delete(next, c.Key.Name)
			delete(s.reservedAnnotations, c.Key.Name)
		}
		localChanged = localChanged || c.Key.Name == s.node
	}
	if next == nil {
		return
	}
	s.reserved = next
	for name, v := range s.services {
		if v.object != nil && (len(v.object.Spec.ExternalIPs) > 0 || localChanged && v.object.Spec.Type != corev1.ServiceTypeClusterIP) {
			touched[name] = true
		}
	}
}

// applyChanges applies changes in order, and returns the sorted names of the affected Services.
func (s *state) applyChanges(changes []feed.ObjectChange) []string {
	touched := map[string]bool{}
	s.trackReserved(changes, touched)
	s.trackIngressPorts(changes, touched)
	s.trackUnreachable(changes, touched)
	for _, c := range changes {
		if c.Key.Resource == nodes {
			if c.Key.Name == s.node && c.Object != nil && c.Object.GetLabels()[corev1.LabelTopologyZone] != s.zone {
				s.zone = c.Object.GetLabels()[corev1.LabelTopologyZone]
				for name := range s.services {
					touched[name] = true
				}
			}
			continue
		}
		if c.Key.Resource == services {
			name := c.Key.Namespace + "/" + c.Key.Name
			s.service(name).object, _ = c.Object.(*corev1.Service) // nil if the Service was deleted
			touched[name] = true
			continue
		}
		if c.Key.Resource != endpointSlices {
			continue
		}
		// An EndpointSlice changed. before and after name its Service, or are "" for none.
		before := s.owners[c.Key]
		slice, _ := c.Object.(*discoveryv1.EndpointSlice)
		after := ""
		if slice != nil && slice.Labels[discoveryv1.LabelServiceName] != "" {
			after = c.Key.Namespace + "/" + slice.Labels[discoveryv1.LabelServiceName]
		}
		if before != "" && before != after {
			delete(s.services[before].slices, c.Key.Name)
			delete(s.owners, c.Key)
		}
		if after != "" {
			s.service(after).slices[c.Key.Name] = slice
			s.owners[c.Key] = after
		}
		touched[before], touched[after] = true, true
	}
	delete(touched, "")
	return slices.Sorted(maps.Keys(touched))
}

func (s *state) service(name string) *service {
	v := s.services[name]
	if v == nil {
		v = &service{slices: map[string]*discoveryv1.EndpointSlice{}}
		s.services[name] = v
	}
	return v
}

// discardPendingResult makes the result of any earlier Work for svc outdated.
func (s *state) discardPendingResult(svc *service) {
	s.lastWorkNumber++
	svc.workNumber = s.lastWorkNumber
}

// newWork returns a request for the rules of svc, which replaces any earlier request.
func (s *state) newWork(svc *service) netproxy.Work {
	s.discardPendingResult(svc)
	work := netproxy.Work{Number: svc.workNumber, Service: svc.object, Zone: s.zone, Sites: s.sites, Reserved: s.reserved, IngressClaim: s.ingressClaim, IngressNodes: s.ingressNodes}
	for _, name := range slices.Sorted(maps.Keys(svc.slices)) {
		work.Slices = append(work.Slices, svc.slices[name])
	}
	work.Slices = s.withoutUnreachable(work.Slices)
	return work
}

// prunedRules returns the last rules without the endpoints that no longer serve. It computes no new rules, because
// that is what a suspended actor failed at.
func (v *service) prunedRules() netproxy.Computed {
	current := slices.Collect(maps.Values(v.slices))
	return netproxy.Computed{Rules: v.last.Rules.Pruned(current), Rules6: v.last.Rules6.Pruned(current)}
}

// healthCheck returns the one health check of a Service, which is served in all families.
func healthCheck(m netproxy.Computed) ruleset.HealthCheck {
	four, six := m.Rules.Check, m.Rules6.Check
	return ruleset.HealthCheck{Port: max(four.Port, six.Port), Local: max(four.Local, six.Local)}
}

// inPendingRules reports whether a rule that is being computed may route to a pod.
func (s *state) inPendingRules(uid types.UID) bool {
	for name := range s.pending {
		for _, slice := range s.services[name].slices {
			for _, e := range slice.Endpoints {
				active := e.Conditions.Terminating == nil || !*e.Conditions.Terminating
				if e.TargetRef != nil && e.TargetRef.UID == uid && active {
					return true
				}
			}
		}
	}
	return false
}
