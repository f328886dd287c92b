package services

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/nodeaddress"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Only one party can receive the traffic to an address and port. The nodes enforce that (netproxy/ruleset). This
// controller applies the same rules to choose a load balancer's ports, and to warn of what is not forwarded:
//
//  1. An external address in one of the cluster's own ranges is never forwarded.
//  2. The ports on which agents communicate are not available to load balancers or external IPs.
//  3. A Service loses a port where a node reserves it: for the ingress proxy, for the cluster's API, mesh or Consul,
//     or for a host process that is not the Service's own endpoint.
//  4. Among built-in load balancers on the nodes' addresses, the one whose status has a port keeps it. The older one
//     gets a free port, and keeps one that both have taken concurrently.
//  5. Between an external IP and the same address of another Service, the older Service wins.
//  6. A node port loses to a built-in load balancer whose status has that port, whatever their ages.
//
// [state.exposure] combines three checks: balancerStatus omits the lost ports from the status, externalIPConflicts
// applies rule 2 to external IPs and rule 5 among them, and conflicts reports the rest.
//
// The Services' actors exchange no messages. Each finds its rivals in the hub's index, under a term for a port or
// for an address with a port. When a Service's [contestedTerms] or the ports in its status change, the Services
// under those terms are reconciled, so that a loser gets a port that has become free.

// conflicts reports the external addresses and node ports that the nodes do not forward to
// svc. status is the Service's load balancer status as it is about to be written.
func (s *state) conflicts(svc *corev1.Service, status corev1.LoadBalancerStatus) (all []problem) {
	addresses := slices.Clone(svc.Spec.ExternalIPs)
	for _, ingress := range status.Ingress {
		addresses = append(addresses, ingress.IP)
	}
	for _, ip := range addresses {
		if in := s.config.Ranges.Containing(ip); in != "" {
			all = append(all, problem{catalog.AddressReserved, phrase.Format("external address %s is not forwarded: it is in %s; use an address outside it", ip, in)})
		}
	}
	for _, p := range svc.Spec.Ports {
		reserved := sync.OnceValue(func() reservations { return s.reservations(svc, p.Protocol, p.Port) })
		for _, ip := range svc.Spec.ExternalIPs {
			all = append(all, reserved().conflict(ip)...)
			olderWithPort := func(o *corev1.Service) bool { return precedes(o, svc) && statusHasPort(o.Status.LoadBalancer, ip, p) }
			if other := s.findConflictingService(svc, api.BalancerTerm(p), olderWithPort); other.Name != "" {
				all = append(all, takenBy(ip, p, other))
			}
		}
		for _, ingress := range status.Ingress {
			if addr, err := netip.ParseAddr(ingress.IP); err == nil && !api.WantsBuiltInBalancer(svc) {
				all = append(all, reserved().ingressConflict(endpointText(addr.String(), p.Port, p.Protocol), addr)...)
			}
			// statusHasPort takes an entry without ports for a floating address, which holds only for the built-in
			// load balancer. Such entries of another controller are skipped.
			externalWithoutPorts := !api.WantsBuiltInBalancer(svc) && len(ingress.Ports) == 0
			if !statusHasPort(status, ingress.IP, p) || externalWithoutPorts {
				continue
			}
			if other := s.findConflictingService(svc, api.ExternalTerm(ingress.IP, p), func(o *corev1.Service) bool { return precedes(o, svc) }); other.Name != "" {
				all = append(all, takenBy(ingress.IP, p, other))
			}
		}
		if p.NodePort == 0 {
			continue
		}
		all = append(all, s.reservations(svc, p.Protocol, p.NodePort).conflict("")...)
		term := api.BalancerTerm(corev1.ServicePort{Protocol: p.Protocol, Port: p.NodePort})
		if other := s.findConflictingService(svc, term, func(o *corev1.Service) bool { return holdsPort(o, term) }); other.Name != "" {
			all = append(all, problem{catalog.PortTaken, phrase.Format("node port %d/%s is not forwarded: the LoadBalancer Service %s uses that port; choose another node port", p.NodePort, p.Protocol, other)})
		}
	}
	return all
}

func takenBy(ip string, p corev1.ServicePort, other api.Key) problem {
	return problem{catalog.PortTaken, phrase.Format("%s is not forwarded: the older Service %s uses it; give one of the two another port", endpointText(ip, p.Port, p.Protocol), other)}
}

func endpointText(ip string, port int32, protocol corev1.Protocol) string {
	if strings.Contains(ip, ":") {
		ip = "[" + ip + "]"
	}
	return fmt.Sprintf("%s:%d/%s", ip, port, protocol)
}

// statusHasPort reports whether the status of a built-in load balancer has a port at an address.
// A floating address lists no ports, because the Service has all of them.
func statusHasPort(status corev1.LoadBalancerStatus, ip string, p corev1.ServicePort) bool {
	return slices.ContainsFunc(status.Ingress, func(i corev1.LoadBalancerIngress) bool {
		return i.IP == ip && (len(i.Ports) == 0 || slices.ContainsFunc(i.Ports, func(has corev1.PortStatus) bool { return has.Port == p.Port && has.Protocol == p.Protocol }))
	})
}

// reservations describes what else uses one port of a Service on the nodes (rule 3).
type reservations struct {
	protocol corev1.Protocol
	port     int32
	nodes    []string          // the nodes that reserve the port
	reserved []api.Reserved    // reserved[i] lists the ports in use on nodes[i]
	nat      []nodeaddress.NAT // nat[i] translates the external addresses of nodes[i]
	backends []*discoveryv1.EndpointSlice
	service  *corev1.Service
	ingress  []ingressnet.Node // where the ingress keeps the port
}

func (s *state) reservations(svc *corev1.Service, protocol corev1.Protocol, port int32) reservations {
	r := reservations{protocol: protocol, port: port, service: svc, ingress: s.ingressNodes(svc, protocol, port)}
	for _, node := range journal.MustIndex[*corev1.Node](s.hub, api.ReservedTerm(protocol, port)) {
		r.nodes = append(r.nodes, node.Name)
		r.reserved = append(r.reserved, api.ReservedOf(node))
		r.nat = append(r.nat, nodeaddress.NATOf(node))
	}
	if len(r.nodes) == 0 {
		return r
	}
	for _, slice := range journal.MustList[*discoveryv1.EndpointSlice](s.hub, svc.Namespace) {
		if slice.Labels[discoveryv1.LabelServiceName] == svc.Name {
			r.backends = append(r.backends, slice)
		}
	}
	return r
}

// conflict returns at most one conflict at ip, naming the first node that has it. An empty
// ip stands for a node port.
func (r reservations) conflict(ip string) []problem {
	what := fmt.Sprintf("node port %d/%s", r.port, r.protocol)
	addr, err := netip.ParseAddr(ip)
	if err == nil {
		what = endpointText(ip, r.port, r.protocol)
	} else if ip != "" {
		return nil
	}
	if conflict := r.ingressConflict(what, addr); conflict != nil {
		return conflict
	}
	for i, reserved := range r.reserved {
		switch reserved.Conflict(r.nat[i].Translate(addr), r.protocol, r.port, r.backends) {
		case api.HostListens:
			return []problem{{catalog.PortTaken, phrase.Format("%s is not forwarded: a host process on node %s listens there; give the Service another port or stop that process", what, r.nodes[i])}}
		case api.ClusterEndpoint:
			return []problem{{catalog.PortTaken, phrase.Format("%s is not forwarded: the cluster's API, mesh or Consul is reached there; give the Service another port or address", what)}}
		case api.NoConflict:
		}
	}
	return nil
}

// free returns the addresses without a conflict, and the conflict of the first other one.
func (r reservations) free(addresses []string) (free []string, first []problem) {
	for _, ip := range addresses {
		if conflict := r.conflict(ip); len(conflict) == 0 {
			free = append(free, ip)
		} else if first == nil {
			first = conflict
		}
	}
	return free, first
}

// contestedTerms returns the index terms of the Services that svc can conflict with.
func contestedTerms(svc *corev1.Service) []string {
	terms := api.OutsideTerms(svc)
	if len(terms) == 0 {
		return nil
	}
	for _, p := range svc.Spec.Ports {
		terms = append(terms, api.BalancerTerm(p), api.NodePortTerm(p.Port))
		for _, ingress := range svc.Status.LoadBalancer.Ingress {
			terms = append(terms, api.ExternalTerm(ingress.IP, p))
		}
	}
	return terms
}
