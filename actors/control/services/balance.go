package services

import (
	"cmp"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// This file implements the built-in load balancer. Without a floating address (a virtual IP from a pool), a
// LoadBalancer Service is exposed on the nodes' own addresses, so Services compete for ports. An index term
// is a key, such as one for a port and protocol, under which the hub (the local replica) indexes Services.

// balancerStatus returns the load balancer's addresses, with the ports that no other load balancer or host process
// uses there. retrySoon means that an older load balancer is about to take a free port. A status that belongs to
// another controller is returned unchanged.
func (s *state) balancerStatus(svc *corev1.Service) (status corev1.LoadBalancerStatus, problems []problem, retrySoon bool) {
	if svc.Spec.Type != corev1.ServiceTypeLoadBalancer {
		return status, nil, false
	}
	if !api.WantsBuiltInBalancer(svc) {
		return svc.Status.LoadBalancer, nil, false
	}
	if s.config.NoLoadBalancer {
		return s.statusWithoutBuiltIn(svc), nil, false
	}
	table := floating.Read(s.hub)
	if requests := table.Pool.Serves(floating.RequestsOf(svc)); len(requests) > 0 {
		status, problems = s.floatingStatus(svc, table, requests)
		return status, problems, false
	}
	addresses := s.addresses(svc)
	if len(addresses) == 0 { // possibly transient, so the Service keeps its ports
		for _, node := range journal.MustList[*corev1.Node](s.hub, "") {
			for _, a := range ingressapi.BalancerAddresses(node) {
				if slices.ContainsFunc(svc.Status.LoadBalancer.Ingress, func(i corev1.LoadBalancerIngress) bool { return i.IP == a }) {
					addresses = append(addresses, a)
				}
			}
		}
	}
	ports := map[string][]corev1.PortStatus{} // by address
	for _, p := range svc.Spec.Ports {
		if why := s.portConflict(svc, p); why != nil {
			problems = append(problems, *why)
		} else if s.yieldsPort(svc, p) {
			retrySoon = true
		} else {
			free, conflict := s.reservations(svc, p.Protocol, p.Port).free(addresses)
			problems = append(problems, conflict...)
			for _, a := range slices.Compact(slices.Sorted(slices.Values(free))) { // nodes behind one NAT share an address
				ports[a] = append(ports[a], corev1.PortStatus{Port: p.Port, Protocol: p.Protocol})
			}
		}
	}
	allOrNone := sync.OnceValue(s.hasOtherProxy)
	for _, a := range addresses {
		// An entry without ports would expose all ports. kube-proxy treats every entry that way, so with
		// another proxy an address is published only if all ports are free.
		freePorts := len(ports[a])
		if freePorts > 0 && (freePorts == len(svc.Spec.Ports) || !allOrNone()) {
			status.Ingress = append(status.Ingress, corev1.LoadBalancerIngress{IP: a, IPMode: ptr.To(corev1.LoadBalancerIPModeVIP), Ports: ports[a]})
			delete(ports, a) // addresses may contain duplicates
		}
	}
	return status, problems, retrySoon
}

// hasOtherProxy reports whether another program forwards the traffic of Services on some node.
func (s *state) hasOtherProxy() bool {
	return slices.ContainsFunc(s.hub.List("nodes", ""), func(r *journal.Record) bool { return runsOtherProxy(journal.MustDecode[*corev1.Node](r)) })
}

func runsOtherProxy(n *corev1.Node) bool { return n != nil && clusternet.OfNode(n).NoServiceRules }

// addresses returns the nodes' addresses at which a load balancer serves, in the order of its families.
// With the traffic policy Local, a node needs an endpoint that netproxy/ruleset would use.
func (s *state) addresses(svc *corev1.Service) (found []string) {
	var all []string
	local := svc.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
	serves := map[string]bool{}
	if local {
		for _, slice := range journal.MustList[*discoveryv1.EndpointSlice](s.hub, svc.Namespace) {
			for _, e := range slice.Endpoints {
				if slice.Labels[discoveryv1.LabelServiceName] == svc.Name && (ptr.Deref(e.Conditions.Ready, true) || ptr.Deref(e.Conditions.Serving, false)) {
					serves[ptr.Deref(e.NodeName, "")] = true
				}
			}
		}
	}
	for _, record := range s.hub.List("nodes", "") {
		if !local || serves[record.Key.Name] {
			all = append(all, readyNodeAddresses(journal.MustDecode[*corev1.Node](record))...)
		}
	}
	for _, f := range clusternet.ServiceFamilies(svc) {
		for _, ip := range all {
			if f.First(ip).IsValid() { // ip belongs to the family
				found = append(found, ip)
			}
		}
	}
	return found
}

// portConflict returns why a load balancer cannot have a port: the agents or another load balancer use it. If two
// took the port concurrently, the older keeps it.
func (s *state) portConflict(svc *corev1.Service, p corev1.ServicePort) *problem {
	term := api.BalancerTerm(p)
	if s.agentPorts()[term] {
		return ptr.To(agentPortTaken(p))
	}
	other := s.findConflictingService(svc, term, func(o *corev1.Service) bool { return holdsPort(o, term) && (!holdsPort(svc, term) || precedes(o, svc)) })
	if other.Name == "" {
		return nil
	}
	return &problem{catalog.PortTaken, phrase.Format("port %d/%s is not exposed externally: the LoadBalancer Service %s already uses it on the nodes; give one of the two another port", p.Port, p.Protocol, other)}
}

func agentPortTaken(p corev1.ServicePort) problem {
	return problem{catalog.PortTaken, phrase.Format("port %d/%s is not exposed externally: the nodes use it to communicate with each other; give the Service another port", p.Port, p.Protocol)}
}

// yieldsPort reports whether svc must leave a free port to an older load balancer.
func (s *state) yieldsPort(svc *corev1.Service, p corev1.ServicePort) bool {
	term := api.BalancerTerm(p)
	if holdsPort(svc, term) {
		return false
	}
	older := s.findConflictingService(svc, term, func(o *corev1.Service) bool {
		if !precedes(o, svc) || !api.WantsBuiltInBalancer(o) {
			return false
		}
		free, _ := s.reservations(o, p.Protocol, p.Port).free(s.addresses(o))
		return len(free) > 0
	})
	return older.Name != ""
}

// holdsPort reports whether a load balancer's status has the port with the given index term.
func holdsPort(svc *corev1.Service, term string) bool {
	return slices.Contains(heldPortTerms(svc), term)
}

// heldPortTerms returns the index terms of the ports in a built-in load balancer's status. svc may be nil.
func heldPortTerms(svc *corev1.Service) (terms []string) {
	if svc == nil || !api.WantsBuiltInBalancer(svc) {
		return nil
	}
	for _, ingress := range svc.Status.LoadBalancer.Ingress {
		for _, p := range ingress.Ports {
			if term := api.BalancerTerm(corev1.ServicePort{Port: p.Port, Protocol: p.Protocol}); !slices.Contains(terms, term) {
				terms = append(terms, term)
			}
		}
	}
	return terms
}

// agentPorts returns the index terms of the ports on which nodes communicate.
func (s *state) agentPorts() map[string]bool {
	all := map[string]bool{}
	for _, node := range journal.MustList[*corev1.Node](s.hub, "") {
		for _, p := range api.AgentPorts(api.AddressOf(node)) {
			all[api.BalancerTerm(p)] = true
		}
	}
	return all
}

// externalIPConflicts returns the ports of the Service's external IPs that are not forwarded, because the agents
// or an older Service use them.
func (s *state) externalIPConflicts(svc *corev1.Service) (problems []problem) {
	if len(svc.Spec.ExternalIPs) == 0 {
		return nil
	}
	agents := s.agentPorts()
	for _, p := range svc.Spec.Ports {
		if agents[api.BalancerTerm(p)] {
			problems = append(problems, problem{catalog.PortTaken, phrase.Format("port %d/%s is not forwarded at external addresses: the nodes use it to communicate with each other; give the Service another port", p.Port, p.Protocol)})
			continue
		}
		for _, ip := range svc.Spec.ExternalIPs {
			older := func(o *corev1.Service) bool { return precedes(o, svc) } // as in netproxy/ruleset
			if other := s.findConflictingService(svc, api.ExternalTerm(ip, p), older); other.Name != "" {
				problems = append(problems, problem{catalog.PortTaken, phrase.Format("port %d/%s of the external address %s is used by the older Service %s; give one of the two another port", p.Port, p.Protocol, ip, other)})
			}
		}
	}
	return problems
}

// findConflictingService returns another Service that has the index term and satisfies wins, or the zero key.
func (s *state) findConflictingService(svc *corev1.Service, term string, wins func(*corev1.Service) bool) api.Key {
	for _, record := range s.hub.Index(term, "services") {
		if other := journal.MustDecode[*corev1.Service](record); other.UID != svc.UID && wins(other) {
			return record.Key
		}
	}
	return api.Key{}
}

// precedes reports whether a wins a conflict with b: by age, then by name.
func precedes(a, b *corev1.Service) bool {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Namespace+"/"+a.Name, b.Namespace+"/"+b.Name)) < 0
}
