package policyset

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
)

// This file keeps the address sets for the pod selectors and named ports of NetworkPolicies up to date as pods
// change.

// query selects the pods of a [Set].
type query struct {
	namespace        string // "": any
	namespaces, pods labels.Selector
	port             string // if set, selects pods with this named port, and the members include its number
	protocol         corev1.Protocol
	kind             memberKind // used only if port is empty
}

// name returns the name of the query's set. Equal queries share one set.
func (q query) name() string {
	if q.port != "" {
		return hashedName("port/"+q.port, string(q.protocol))
	}
	prefixes := [...]string{podAddresses: "pods", proxyAddresses: "proxies", proxyPorts: "proxy-ports"}
	// Empty tells a selector for everything from one for nothing: both print as "".
	content := fmt.Sprintf("%q %q %v %q %v", q.namespace, q.namespaces, q.namespaces.Empty(), q.pods, q.pods.Empty())
	return hashedName(prefixes[q.kind], content)
}

// peer holds the fields of a pod that policies match on. addr is invalid unless the pod has its own IP.
type peer struct {
	namespace string
	labels    labels.Set
	addr      netip.Addr
	ports     []corev1.ContainerPort
	proxyPort uint16 // not 0 if the peer is a port of an ingress proxy
}

func peerOf(p *corev1.Pod, addr netip.Addr) *peer {
	return &peer{namespace: p.Namespace, labels: p.Labels, addr: addr, ports: api.NamedPorts(p)}
}

func (p *peer) equal(o *peer) bool {
	return p == o || p != nil && o != nil && p.addr == o.addr && maps.Equal(p.labels, o.labels)
}

// group is the incrementally updated result of a query.
type group struct {
	query
	members map[types.UID]netip.AddrPort
	holders map[netip.AddrPort]int // pods per member: an IP can be reused before its previous pod is deleted
	sorted  []netip.AddrPort       // the members at the last call of set; never modified in place
	touched []netip.AddrPort       // the members added or removed since then
}

// update records a pod's state, nil if it was deleted, and reports whether its membership changed.
func (g *group) update(uid types.UID, p *peer, namespaces map[string]labels.Set) bool {
	var current netip.AddrPort
	if p != nil && p.addr.IsValid() && g.selects(p, namespaces) {
		current = g.member(p)
	}
	previous := g.members[uid]
	if current == previous {
		return false
	}
	g.members[uid] = current
	if !current.IsValid() {
		delete(g.members, uid)
	}
	g.addHolders(previous, -1)
	g.addHolders(current, 1)
	return true
}

func (g *group) selects(p *peer, namespaces map[string]labels.Set) bool {
	inNamespace := g.namespace == "" || g.namespace == p.namespace
	return inNamespace && g.pods.Matches(p.labels) && g.namespaces.Matches(namespaces[p.namespace])
}

func (g *group) addHolders(member netip.AddrPort, delta int) {
	if !member.IsValid() {
		return
	}
	g.holders[member] += delta
	if g.holders[member] == 0 {
		delete(g.holders, member)
	}
	g.touched = append(g.touched, member)
}

// member returns the set element for p. It is invalid if p is the wrong kind of peer or lacks the named port.
func (g *group) member(p *peer) netip.AddrPort {
	wantsPods := g.kind == podAddresses
	isPod := p.proxyPort == 0
	switch {
	case g.port != "": // a named port, which is looked up below
	case wantsPods != isPod:
		return netip.AddrPort{}
	case g.kind == proxyPorts:
		return netip.AddrPortFrom(p.addr, p.proxyPort)
	default:
		return netip.AddrPortFrom(p.addr, 0)
	}
	for _, port := range p.ports {
		if port.Name == g.port && port.Protocol == g.protocol {
			return netip.AddrPortFrom(p.addr, uint16(port.ContainerPort))
		}
	}
	return netip.AddrPort{}
}

// set returns the current members. It sorts only the changed members, and copies the rest.
func (g *group) set() Set {
	if len(g.touched) > 0 {
		slices.SortFunc(g.touched, netip.AddrPort.Compare)
		next := make([]netip.AddrPort, 0, len(g.holders))
		rest := g.sorted
		for _, member := range slices.Compact(g.touched) {
			i, existed := slices.BinarySearchFunc(rest, member, netip.AddrPort.Compare)
			next = append(next, rest[:i]...)
			rest = rest[i:]
			if existed {
				rest = rest[1:] // drop it; it is added back if a pod still has it
			}
			if g.holders[member] > 0 {
				next = append(next, member)
			}
		}
		g.sorted = append(next, rest...)
		g.touched = nil
	}
	return Set{WithPorts: g.port != "" || g.kind == proxyPorts, Members: g.sorted}
}
