package ingress

import (
	"maps"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressnet"
)

// The ingress proxy competes with hostPorts and exposed Services for a node's ports, such as 80 and 443. They need
// no listening socket, so a successful bind does not show that a port is free. The leader reserves ports for the
// ingress ([ingressnet.Claim]), and can exempt namespaces. A namespace is permitted to use a port if it is exempt,
// or if the port is not reserved. The first of these gets the port:
//
//  1. A pod with that hostPort, if its namespace is permitted or its network is already set up.
//  2. A permitted Service that has the port on this node, or that is a LoadBalancer about to get it.
//  3. The proxy.

// HostProcess is the holder of a port on which the proxy cannot listen.
const HostProcess = "a host process"

// portUsers are the objects that can occupy a port of the node without a listening socket.
type portUsers struct {
	pods     map[api.Key]*corev1.Pod
	services map[api.Key]*corev1.Service
}

func (u portUsers) observePod(key api.Key, o api.Object) {
	delete(u.pods, key)
	pod, ok := o.(*corev1.Pod)
	if ok && len(ingressnet.HostPorts(pod)) > 0 {
		u.pods[key] = pod
	}
}

func (u portUsers) observeService(key api.Key, o api.Object) {
	delete(u.services, key)
	if svc, ok := o.(*corev1.Service); ok && ingressnet.IsExposed(svc) {
		u.services[key] = svc
	}
}

// Holder names the pod or Service to which the proxy must leave a port, or returns "" if the proxy gets it. previous
// is what Holder returned last, possibly before a restart. nodes lists all nodes, and is called only if needed.
func (p *Plan) Holder(port uint16, previous string, nodes func() []*corev1.Node) string {
	reservation := sync.OnceValue(func() ingressnet.Claim { return ingressnet.ClaimOf(p.lookup(ingressnet.Service)) })
	thisNode := sync.OnceValue(func() ingressnet.Node { return ingressnet.NodeOf(p.lookup(api.Key{Resource: "nodes", Name: p.node})) })
	// Keeps is true if the reservation denies the port to the namespace.
	permitted := func(key api.Key) bool { return !reservation().Keeps(thisNode(), port, key.Namespace) }
	for _, key := range slices.SortedFunc(maps.Keys(p.ports.pods), api.Key.Compare) {
		if pod := p.ports.pods[key]; slices.Contains(ingressnet.HostPorts(pod), port) && (permitted(key) || hasSandbox(pod)) {
			return "the hostPort of pod " + key.Namespace + "/" + key.Name
		}
	}
	var candidates []api.Key
	for key, svc := range p.ports.services {
		if ingressnet.Exposes(svc, port) && permitted(key) {
			candidates = append(candidates, key)
		}
	}
	if len(candidates) == 0 {
		return ""
	}
	slices.SortFunc(candidates, api.Key.Compare)
	all := nodes()
	for _, key := range candidates {
		svc := p.ports.services[key]
		name := "the Service " + key.Namespace + "/" + key.Name
		// The Service already has the port here: as a node port, at an external IP or in its load balancer status.
		if slices.ContainsFunc(all, func(n *corev1.Node) bool { return n.Name == p.node && ingressnet.NodeOf(n).UsedBy(svc, port) }) {
			return name
		}
		// A LoadBalancer that uses the nodes' addresses lacks this node's while the Service is new or the node
		// restarts. The proxy still leaves the port to it if its namespace is exempt, if it held the port before, or
		// if no Ingress or Gateway is older.
		if !ingressnet.BalancesOnNodes(svc, port, all) {
			continue
		}
		created := svc.CreationTimestamp.Time
		predatesIngress := func() bool { return p.index.NoneBefore(created) && p.gateways.noneBefore(created) }
		if reservation().Yields(port, key.Namespace) || previous == name || predatesIngress() { // Yields: the namespace is exempt
			return name
		}
	}
	return ""
}

// hasSandbox reports whether the node has set up the pod's network, and with it its host ports.
func hasSandbox(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReadyToStartContainers && c.Status == corev1.ConditionTrue
	})
}
