// Package meshstate reads the topology of the WireGuard mesh from a replica, and builds the changes
// of its phase.
package meshstate

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// Read returns the topology in s. It reads no Node unless the mesh is active.
func Read(s *journal.State) mesh.Topology {
	t := mesh.Topology{Version: mesh.Version{Incarnation: s.Incarnation(), Sequence: s.Seq()}, Phase: Phase(s)}
	if t.Active() {
		t.Peers = Peers(s)
		t.Strict = metav1.HasAnnotation(meshObject(s).ObjectMeta, mesh.StrictAnnotation)
	}
	return t
}

// Phase returns the phase of the mesh; "" if it was never turned on.
func Phase(s *journal.State) troupev1.MeshPhase {
	if m := meshObject(s); m != nil {
		return m.Spec.Phase
	}
	return ""
}

func meshObject(s *journal.State) *troupev1.Mesh {
	// An object that cannot be decoded counts as missing, which changes nothing on a node.
	return journal.LookupOrSkip[*troupev1.Mesh](s, mesh.ObjectKey)
}

// Peers returns the nodes that have an agent, sorted by name. Of two that announce the same key,
// a server or else the older Node keeps it.
func Peers(s *journal.State) (peers []mesh.Peer) {
	var nodes []*corev1.Node
	for _, n := range journal.ListOrSkip[*corev1.Node](s, "") { // discovery reports a Node that cannot be decoded
		if n.Annotations[pki.MachineAnnotation] != "" && mesh.PodCIDR(n).IsValid() {
			nodes = append(nodes, n)
		}
	}
	slices.SortStableFunc(nodes, func(a, b *corev1.Node) int {
		return cmp.Or(cmp.Compare(serversFirst(a), serversFirst(b)), a.CreationTimestamp.Compare(b.CreationTimestamp.Time))
	})
	taken := map[mesh.Key]bool{}
	for _, n := range nodes {
		_, relay := n.Labels[mesh.RelayLabel]
		p := mesh.Peer{Node: n.Name, Pods: mesh.PodCIDR(n), Server: isServer(n), Relay: relay, Meshed: showsMeshAddress(n)}
		if a, ok := mesh.AnnouncementOf(n); ok && !taken[a.PublicKey] {
			p.Announcement = a
			taken[a.PublicKey] = true
		}
		peers = append(peers, p)
	}
	slices.SortFunc(peers, func(a, b mesh.Peer) int { return cmp.Compare(a.Node, b.Node) })
	return peers
}

func isServer(n *corev1.Node) bool { return n.Annotations[api.JournalAnnotation] != "" }

func serversFirst(n *corev1.Node) int {
	if isServer(n) {
		return 0
	}
	return 1
}

// showsMeshAddress reports whether n has a mesh address, as its agent's address or in its status.
func showsMeshAddress(n *corev1.Node) bool {
	return mesh.Meshed(n) || len(mesh.HostAddresses(n)) < len(n.Status.Addresses) // HostAddresses omits it
}

// NodeAspect is the part of a Node on which the topology depends.
type NodeAspect struct {
	machine, announcement, pods string
	server, relay, meshed       bool
}

// AspectOf extracts a Node's [NodeAspect], so that a watcher can skip the updates that leave it equal.
func AspectOf(o api.Object) NodeAspect {
	n := o.(*corev1.Node)
	_, relay := n.Labels[mesh.RelayLabel]
	return NodeAspect{n.Annotations[pki.MachineAnnotation], n.Annotations[mesh.Annotation], n.Spec.PodCIDR, isServer(n), relay, showsMeshAddress(n)}
}

// SetPhase returns the change that sets the phase, provided that it is still the one in s.
// Turning the mesh on makes it strict.
func SetPhase(s *journal.State, phase troupev1.MeshPhase) command.Change {
	next := &troupev1.Mesh{
		TypeMeta:   metav1.TypeMeta{APIVersion: troupev1.GroupVersion.String(), Kind: "Mesh"},
		ObjectMeta: metav1.ObjectMeta{Name: mesh.ObjectKey.Name},
		Spec:       troupev1.MeshSpec{Phase: phase},
	}
	stored := meshObject(s)
	if stored != nil {
		next.ObjectMeta = *stored.DeepCopy()
	}
	if phase == troupev1.MeshPreparing {
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, mesh.StrictAnnotation, "true")
	}
	if stored == nil {
		return command.Change{Op: command.Create, Key: mesh.ObjectKey, Object: next}
	}
	return command.Replace(stored, next)
}
