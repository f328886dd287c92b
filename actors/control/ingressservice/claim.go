package ingressservice

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// The built-in ingress reserves its ports, such as 80 and 443, on all nodes: that is its "claim". A
// namespace that already used such a port through a hostPort or a Service, typically for another ingress
// controller, gets an "exception" and can keep using it.

const (
	// exceptionGrace is how long an exception outlasts its last user, so that a controller can be reinstalled.
	exceptionGrace = 10 * time.Minute
	checkEvery     = time.Minute
)

// nextClaim returns the claim for ports. A namespace gets an exception only at the moment when a
// port enters the claim, so neither a new object nor an edit of an old one can take a port later.
func (s *state) nextClaim(replica *journal.State, nodes []*corev1.Node, stored ingressnet.Claim, ports []uint16, now time.Time) ingressnet.Claim {
	desired := ingressnet.Claim{Ports: ports, Exceptions: map[ingressnet.Exception]bool{}}
	added := slices.DeleteFunc(slices.Clone(ports), func(port uint16) bool { return slices.Contains(stored.Ports, port) })
	if len(added) > 0 {
		desired.Exceptions = currentUsers(replica, nodes, added)
	}
	unusedSince := map[ingressnet.Exception]time.Time{}
	for e := range stored.Exceptions {
		if !isRequested(replica, e) {
			unusedSince[e] = cmp.Or(s.unusedSince[e], now)
		}
		unusedFor := now.Sub(cmp.Or(unusedSince[e], now)) // 0 while the port is requested
		if slices.Contains(ports, e.Port) && unusedFor < exceptionGrace {
			desired.Exceptions[e] = true
		}
	}
	s.unusedSince = unusedSince
	if len(desired.Exceptions) > 0 {
		s.checkAt = now.Add(checkEvery)
	}
	return desired
}

// currentUsers returns the namespaces that have one of the ports on a node whose proxy needs it
// and does not serve it.
func currentUsers(replica *journal.State, nodes []*corev1.Node, ports []uint16) map[ingressnet.Exception]bool {
	users, served := map[ingressnet.Exception]bool{}, map[uint16]bool{}
	services := slices.DeleteFunc(journal.MustList[*corev1.Service](replica, ""), func(svc *corev1.Service) bool { return !ingressnet.IsExposed(svc) })
	addServices := func(port uint16, uses func(*corev1.Service) bool) {
		for _, svc := range services {
			if uses(svc) {
				users[ingressnet.Exception{Port: port, Namespace: svc.Namespace}] = true
			}
		}
	}
	for _, o := range nodes {
		n := ingressnet.NodeOf(o)
		var unserved []uint16
		for _, port := range ports {
			if slices.Contains(n.Serving, port) {
				served[port] = true
			} else if !n.Disabled {
				unserved = append(unserved, port)
				addServices(port, func(svc *corev1.Service) bool { return n.UsedBy(svc, port) })
			}
		}
		for _, pod := range journal.MustIndex[*corev1.Pod](replica, api.OnNode(n.Name)) {
			for _, port := range ingressnet.HostPorts(pod) {
				if slices.Contains(unserved, port) {
					users[ingressnet.Exception{Port: port, Namespace: pod.Namespace}] = true
				}
			}
		}
	}
	for _, port := range ports { // a LoadBalancer may still be waiting for its status
		addServices(port, func(svc *corev1.Service) bool { return !served[port] && ingressnet.BalancesOnNodes(svc, port, nodes) })
	}
	return users
}

// isRequested reports whether an object in the exception's namespace asks for its port.
func isRequested(replica *journal.State, e ingressnet.Exception) bool {
	services := journal.MustList[*corev1.Service](replica, e.Namespace)
	if slices.ContainsFunc(services, func(svc *corev1.Service) bool { return ingressnet.Exposes(svc, e.Port) }) {
		return true
	}
	pods := journal.MustList[*corev1.Pod](replica, e.Namespace)
	return slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return slices.Contains(ingressnet.HostPorts(pod), e.Port) })
}
