package proxy

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// This file decides which pods the control plane has given up. A worker node receives neither the pods nor the
// conditions of other nodes, so the decision uses only taints and EndpointSlices.

// suspectLifetime is how long a pod may take to reappear at another address. By then, TCP has given up anyway.
const suspectLifetime = 15 * time.Minute

// lostNodes tracks the endpoints that may have died with another node. Its methods read no clock and do no I/O.
type lostNodes struct {
	state    *state
	cni      bool                        // a plugin assigns the pods' addresses, and may ignore the pod CIDRs
	nodes    map[string]*corev1.Node     // the other nodes, and deleted ones that EndpointSlices may still mention
	deleted  map[string]bool             // by name
	suspects map[netip.AddrPort]*suspect // by podKey

	// wasSilent has the nodes that did not respond to a probe when they last became unreachable. More than their agent was down.
	wasSilent map[string]bool
}

type endpointPhase int

const (
	endpointRemoved endpointPhase = iota
	endpointTerminating
	endpointNotReady
	endpointReady
)

// endpoint is what an EndpointSlice says about an address on another node.
type endpoint struct {
	node  *corev1.Node
	pod   types.UID
	phase endpointPhase
}

// suspect is a current or former endpoint that is not ready.
type suspect struct {
	endpoint
	changed time.Time
	// disrupted means that its node was lost while it was an endpoint, or that its pod now has another address.
	disrupted    bool
	moved        bool // its pod now has another address
	withoutAgent bool // its node was unreachable at its last change
	nodeResponds bool // to the last probe
}

// mayBeDraining reports whether the pod was deleted without its agent, while its node responded to probes. The
// returning agent stops such a pod, and a NetworkPolicy can hide it from the probe meanwhile. A node that was cut off
// may have stopped or fenced the pod before its deletion, and its clients then missed the end of their connections.
func (l *lostNodes) mayBeDraining(s *suspect) bool {
	deletedWithoutAgent := s.phase == endpointRemoved && s.withoutAgent
	nodeKeptResponding := s.nodeResponds && !l.wasSilent[s.node.Name]
	return deletedWithoutAgent && nodeKeptResponding && !s.moved
}

// mayBeEmptySandbox reports whether a response from the pod's address can come from a pod whose containers were fenced.
// Its returning agent is about to remove that address.
func (l *lostNodes) mayBeEmptySandbox(s *suspect, now time.Time) bool {
	return l.wasSilent[s.node.Name] && now.Sub(s.changed) < time.Minute
}

func (l *lostNodes) isLost(name string) bool {
	return l.isUnreachable(name) || hasTaint(l.nodes[name], string(nodecheck.PodNetwork))
}

func (l *lostNodes) isUnreachable(name string) bool {
	return l.nodes[name] == nil || l.deleted[name] || hasTaint(l.nodes[name], corev1.TaintNodeUnreachable)
}

func hasTaint(node *corev1.Node, key string) bool {
	return slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == key })
}

// observe must be called before the changes are applied to the state. It reports whether they may give up a pod.
func (l *lostNodes) observe(changes []feed.ObjectChange, now time.Time) (concerned bool) {
	maps.DeleteFunc(l.suspects, func(_ netip.AddrPort, s *suspect) bool {
		return s.phase == endpointRemoved && !s.disrupted && now.Sub(s.changed) > suspectLifetime
	})
	for _, c := range changes {
		if c.Key.Resource == nodes && c.Key.Name != l.state.node {
			node, _ := c.Object.(*corev1.Node) // nil if it was deleted
			concerned = l.observeNode(c.Key.Name, node) || concerned
		}
	}
	for _, c := range changes {
		if c.Key.Resource == endpointSlices {
			var before *discoveryv1.EndpointSlice
			if svc := l.state.services[l.state.owners[c.Key]]; svc != nil {
				before = svc.slices[c.Key.Name]
			}
			after, _ := c.Object.(*discoveryv1.EndpointSlice)
			concerned = l.observeEndpoints(l.endpoints(before), l.endpoints(after), now) || concerned
		}
	}
	return concerned
}

func (l *lostNodes) observeNode(name string, node *corev1.Node) (concerned bool) {
	wasLost := l.isLost(name)
	if node == nil {
		l.deleted[name] = true
	} else {
		l.nodes[name] = node
		delete(l.deleted, name)
	}
	if wasLost != l.isLost(name) {
		for key, s := range l.suspects {
			switch {
			case s.node.Name != name:
			case wasLost && l.mayBeDraining(s):
				delete(l.suspects, key)
			default:
				s.disrupted = s.disrupted || s.phase != endpointRemoved
				concerned = concerned || s.disrupted
			}
		}
	}
	return concerned || node == nil
}

func (l *lostNodes) observeEndpoints(before, after map[netip.AddrPort]endpoint, now time.Time) (concerned bool) {
	for key, e := range before {
		if _, listed := after[key]; !listed {
			e.phase = endpointRemoved
			concerned = l.record(key, e, now) || concerned
		}
	}
	addresses := map[types.UID]netip.Addr{}
	for key, e := range after {
		if e != before[key] {
			concerned = l.record(key, e, now) || concerned
			addresses[e.pod] = key.Addr()
		}
	}
	// A pod's new address is the only sign of a reboot that was too quick for a taint.
	for key, s := range l.suspects {
		if addr, found := addresses[s.pod]; found && s.pod != "" && addr != key.Addr() && addr.Is4() == key.Addr().Is4() {
			s.disrupted, s.moved = true, true
			concerned = true
		}
	}
	return concerned
}

// record notes that an endpoint has changed, and reports whether this may give it up.
func (l *lostNodes) record(key netip.AddrPort, e endpoint, now time.Time) bool {
	if e.phase == endpointReady {
		delete(l.suspects, key)
		return false
	}
	previous := l.suspects[key]
	disrupted := l.isLost(e.node.Name) || previous != nil && previous.pod == e.pod && previous.disrupted
	l.suspects[key] = &suspect{endpoint: e, changed: now, disrupted: disrupted, withoutAgent: l.isUnreachable(e.node.Name)}
	return disrupted && e.phase <= endpointTerminating
}

// givenUp returns the disrupted suspects that are no longer endpoints, or are terminating on a lost node.
func (l *lostNodes) givenUp() map[netip.AddrPort]*suspect {
	result := maps.Clone(l.suspects)
	maps.DeleteFunc(result, func(_ netip.AddrPort, s *suspect) bool { return !s.disrupted })
	for _, svc := range l.state.services {
		for _, slice := range svc.slices {
			for key, e := range l.endpoints(slice) {
				if e.phase != endpointTerminating || !l.isLost(e.node.Name) {
					delete(result, key)
				}
			}
		}
	}
	return result
}

// forgetDeleted drops the deleted nodes that no EndpointSlice mentions.
func (l *lostNodes) forgetDeleted() {
	unused := maps.Clone(l.deleted)
	for _, svc := range l.state.services {
		for _, slice := range svc.slices {
			for _, e := range slice.Endpoints {
				delete(unused, ptr.Deref(e.NodeName, ""))
			}
		}
	}
	for name := range unused {
		delete(l.nodes, name)
		delete(l.deleted, name)
		delete(l.wasSilent, name)
	}
}

// nodeTargets returns the addresses that must also be silent for a pod to count as dead. A NetworkPolicy can hide the
// pod, but not its node, whose kernel responds even without an agent. A node that has returned has none, because its
// agent stops the pods that were given up.
func (l *lostNodes) nodeTargets(node *corev1.Node) []netip.AddrPort {
	if !l.isLost(node.Name) {
		return nil
	}
	agent, _ := netip.ParseAddrPort(api.AddressOf(node)) // an invalid target never counts as silent
	host := podNetworkAddress(node)
	if l.cni {
		host = agent.Addr()
	}
	return []netip.AddrPort{netip.AddrPortFrom(host, pathset.Port), netip.AddrPortFrom(host, agent.Port())}
}

func podNetworkAddress(node *corev1.Node) netip.Addr {
	return pathset.Hop(clusternet.IPv4.PodCIDR(node))
}

// endpoints returns a slice's endpoints by podKey. It omits those whose address cannot be on the node that they name,
// because a namespace's EndpointSlices can list any address.
func (l *lostNodes) endpoints(slice *discoveryv1.EndpointSlice) map[netip.AddrPort]endpoint {
	if slice == nil || slice.Labels[discoveryv1.LabelServiceName] == "" {
		return nil
	}
	result := map[netip.AddrPort]endpoint{}
	for _, e := range slice.Endpoints {
		node, addr := l.nodes[ptr.Deref(e.NodeName, "")], endpointAddress(e)
		if node == nil {
			continue
		}
		found := endpoint{node, ptr.Deref(e.TargetRef, corev1.ObjectReference{}).UID, phaseOf(e.Conditions)}
		isAddr := func(a corev1.NodeAddress) bool { return a.Address == addr.String() }
		switch {
		case addr == podNetworkAddress(node) || slices.ContainsFunc(node.Status.Addresses, isAddr):
			for _, port := range slice.Ports {
				if number := ptr.Deref(port.Port, 0); number != 0 {
					result[netip.AddrPortFrom(addr, uint16(number))] = found
				}
			}
		case l.cni || clusternet.FamilyOf(addr).PodCIDR(node).Contains(addr):
			result[anyPort(addr)] = found
		}
	}
	return result
}

func phaseOf(c discoveryv1.EndpointConditions) endpointPhase {
	switch {
	case ptr.Deref(c.Terminating, false):
		return endpointTerminating
	case ptr.Deref(c.Ready, true):
		return endpointReady
	}
	return endpointNotReady
}

func anyPort(addr netip.Addr) netip.AddrPort { return netip.AddrPortFrom(addr, 0) }

// podKey identifies a backend's pod: by its address alone, or also by its port if it is in the host's network.
func (l *lostNodes) podKey(backend netip.AddrPort) netip.AddrPort {
	if l.suspects[backend] != nil {
		return backend
	}
	return anyPort(backend.Addr())
}
