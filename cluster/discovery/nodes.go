package discovery

import (
	"cmp"
	"log/slog"
	"math"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// node is the part of a Node that discovery uses. A worker node's feed has all of it.
type node struct {
	name         string
	machine      string         // its machine ID
	address      netip.AddrPort // of its TLS port; invalid if the Node has no agent
	server       bool
	unreachable  bool
	created      int64  // in Unix seconds
	announcement string // the value of mesh.Annotation; set only for a server in the WireGuard mesh
}

func nodeOf(o api.Object) node {
	n := o.(*corev1.Node)
	address, _ := netip.ParseAddrPort(api.AddressOf(n))
	out := node{
		name: n.Name, machine: n.Annotations[pki.MachineAnnotation], address: address,
		server:      n.Annotations[api.JournalAnnotation] != "",
		unreachable: slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeUnreachable }),
		created:     n.CreationTimestamp.Unix(),
	}
	if out.server && mesh.Meshed(n) {
		out.announcement = n.Annotations[mesh.Annotation]
	}
	return out
}

// addressesOutsideMesh returns the TLS addresses of a server in the WireGuard mesh that can be reached without
// the mesh. The host's own address is the last.
func (n node) addressesOutsideMesh() []netip.AddrPort {
	if n.announcement == "" {
		return nil
	}
	a, _ := mesh.ParseAnnouncement(n.announcement) // an invalid one has no addresses
	return a.API
}

// member is n as a member of a cluster. Actor messages use the port after the TLS port.
func (n node) member(cluster string) membership.Member {
	m := membership.Member{
		Node: n.name, Machine: n.machine, Cluster: cluster,
		TLS: n.address.String(), Address: netip.AddrPortFrom(n.address.Addr(), n.address.Port()+1).String(),
	}
	if n.server {
		m.Roles = []string{membership.Server}
	}
	return m
}

// readNodes returns the Nodes that have an agent, in order of precedence. The order matters
// when a lost node's address has been given to another host, and when a worker node claims a
// server's address.
func readNodes(state *journal.State, log *slog.Logger) (nodes []node) {
	for _, r := range state.List("nodes", "") {
		o, err := journal.Decode[*corev1.Node](r)
		if err != nil {
			log.Warn("cannot decode a Node", "node", r.Key.Name, "error", err)
			continue
		}
		n := nodeOf(o)
		hasPorts := n.address.IsValid() && n.address.Port() < math.MaxUint16 // the next port is for actor messages
		if n.machine != "" && hasPorts {
			nodes = append(nodes, n)
		}
	}
	// Reachable nodes come first, then servers, then the newest.
	slices.SortStableFunc(nodes, func(a, b node) int {
		return cmp.Or(falseFirst(a.unreachable, b.unreachable), falseFirst(b.server, a.server), cmp.Compare(b.created, a.created))
	})
	return nodes
}

func falseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}
