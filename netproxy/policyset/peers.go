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

// query says which pods are in a set.
type query struct {
	namespace        string // "": any
	namespaces, pods labels.Selector
	port             string // they have one of this name, which is in the set too; "": none
	protocol         corev1.Protocol
}

func (q query) name() string {
	if q.port != "" {
		return nameOf("port/"+q.port, string(q.protocol))
	}
	return nameOf("pods", fmt.Sprintf("%q %q %v %q %v", q.namespace, q.namespaces, q.namespaces.Empty(), q.pods, q.pods.Empty()))
}

// peer is what policies ask of a pod. Its address is invalid unless it has one of its own.
type peer struct {
	namespace string
	labels    labels.Set
	addr      netip.Addr
	ports     []corev1.ContainerPort
}

func peerOf(p *corev1.Pod, addr netip.Addr) *peer {
	return &peer{p.Namespace, p.Labels, addr, api.NamedPorts(p)}
}

func (p *peer) equal(o *peer) bool {
	return p == o || p != nil && o != nil && p.addr == o.addr && maps.Equal(p.labels, o.labels)
}

// group is the answer to a query, kept up to date.
type group struct {
	query
	members map[types.UID]netip.AddrPort
	sorted  []netip.AddrPort // nil: to be made anew
}

// see takes how a pod now stands, nil if it is gone, and tells whether that matters.
func (g *group) see(uid types.UID, p *peer, namespaces map[string]labels.Set) bool {
	var is netip.AddrPort
	if p != nil && p.addr.IsValid() && (g.namespace == "" || g.namespace == p.namespace) && g.pods.Matches(p.labels) && g.namespaces.Matches(namespaces[p.namespace]) {
		is = g.member(p)
	}
	if is == g.members[uid] {
		return false
	}
	if g.members[uid], g.sorted = is, nil; !is.IsValid() {
		delete(g.members, uid)
	}
	return true
}

func (g *group) member(p *peer) netip.AddrPort {
	if g.port == "" {
		return netip.AddrPortFrom(p.addr, 0)
	}
	for _, port := range p.ports {
		if port.Name == g.port && port.Protocol == g.protocol {
			return netip.AddrPortFrom(p.addr, uint16(port.ContainerPort))
		}
	}
	return netip.AddrPort{}
}

func (g *group) set() Set {
	if g.sorted == nil {
		g.sorted = slices.Compact(slices.SortedFunc(maps.Values(g.members), netip.AddrPort.Compare))
	}
	return Set{WithPorts: g.port != "", Members: g.sorted}
}
