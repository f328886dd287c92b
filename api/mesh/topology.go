package mesh

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/troupev1"
)

const (
	// MaxNodes is the size limit of a mesh. Every node probes every other one each second.
	MaxNodes = 250
	// RelayLabel lets a worker node relay traffic, as servers do. A node cannot set it itself.
	RelayLabel = "node-role.kubernetes.io/relay"
	// ProbePort is the UDP port of the agents' probes, inside the mesh.
	ProbePort = 7422
	// StrictAnnotation of the Mesh object sets [Topology.Strict]. Unlike a field, it survives a write by an older server.
	StrictAnnotation = "troupe.sh/strict-mesh"
)

// ObjectKey is the key of the cluster's Mesh object.
var ObjectKey = api.Key{Resource: troupev1.Meshes, Name: "cluster"}

// Topology is the mesh according to one state of the cluster. Nodes save it, and exchange it as JSON.
type Topology struct {
	Version Version            `json:"version"`
	Phase   troupev1.MeshPhase `json:"phase,omitempty"` // empty: the mesh was never turned on
	Peers   []Peer             `json:"peers,omitempty"` // all nodes that have an agent, sorted by name
	// Strict makes nodes refuse external clients by default, and ignore all private addresses of other sites.
	// It is unset if an earlier release turned the mesh on, because apps can depend on both.
	Strict bool `json:"strict,omitempty"`
}

// Version orders the states of a cluster.
type Version struct {
	Incarnation uint64 `json:"incarnation"` // incremented by a restore or a recovery
	Sequence    uint64 `json:"sequence"`    // the cluster's resourceVersion
}

// Before reports whether v is older than other.
func (v Version) Before(other Version) bool {
	return cmp.Or(cmp.Compare(v.Incarnation, other.Incarnation), cmp.Compare(v.Sequence, other.Sequence)) < 0
}

// Peer is a node of the mesh.
type Peer struct {
	Node   string       `json:"node"`
	Pods   netip.Prefix `json:"pods"` // the only addresses from which it can send
	Server bool         `json:"server,omitempty"`
	Relay  bool         `json:"relay,omitempty"`  // it has RelayLabel
	Meshed bool         `json:"meshed,omitempty"` // its Node shows its mesh address

	Announcement `json:"announcement,omitzero"`
}

// Announced reports whether the peer has published its key.
func (p Peer) Announced() bool { return p.PublicKey != Key{} }

// Active reports whether nodes need their WireGuard interface.
func (t Topology) Active() bool { return t.Phase != "" && t.Phase != troupev1.MeshOff }

// Peer returns the named node.
func (t Topology) Peer(node string) (Peer, bool) {
	i, found := slices.BinarySearchFunc(t.Peers, node, func(p Peer, node string) int { return cmp.Compare(p.Node, node) })
	if !found {
		return Peer{}, false
	}
	return t.Peers[i], true
}

// MTU returns the largest packet that all nodes can carry; 0 if none has announced itself.
func (t Topology) MTU() (mtu int) {
	for _, p := range t.Peers {
		if p.Announced() && (mtu == 0 || p.MTU < mtu) {
			mtu = p.MTU
		}
	}
	return mtu
}

// ListensInMesh reports whether the agent of a node should listen at its mesh address instead of its host's. Agents
// move to the mesh in the phase On, and back in Stopping. In Preparing they stay where they are, which can be in the
// mesh if it was turned on again before Stopping had finished.
func (t Topology) ListensInMesh(node string) bool {
	p, ok := t.Peer(node)
	alreadyMoved := t.Phase == troupev1.MeshPreparing && p.Meshed
	return ok && (t.Phase == troupev1.MeshOn || alreadyMoved)
}

// Waiting returns the nodes that have not completed the phase.
func (t Topology) Waiting() (nodes []string) {
	for _, p := range t.Peers {
		if !t.completed(p) {
			nodes = append(nodes, p.Node)
		}
	}
	return nodes
}

// completed reports whether p has reached the state that the current phase requires.
func (t Topology) completed(p Peer) bool {
	switch t.Phase {
	case troupev1.MeshPreparing:
		return p.Connected
	case troupev1.MeshOn:
		return p.Meshed
	}
	return !p.Meshed
}

// HasTurn reports whether a node can restart its agent at another address now. Servers take turns
// so that they keep their quorum, and worker nodes follow them.
func (t Topology) HasTurn(node string) bool {
	self, _ := t.Peer(node)
	return !slices.ContainsFunc(t.Peers, func(p Peer) bool {
		goesFirst := p.Server && (!self.Server || p.Node < node)
		return goesFirst && !t.completed(p)
	})
}

// WithKeysOf returns t with the announcements that it lacks from an earlier topology. A restored
// snapshot can lack them, and nodes need the mesh to publish them again.
func (t Topology) WithKeysOf(earlier Topology) Topology {
	t.Peers = slices.Clone(t.Peers)
	for i, p := range t.Peers {
		if was, ok := earlier.Peer(p.Node); ok && !p.Announced() && was.Pods == p.Pods && was.Meshed {
			t.Peers[i].Announcement, t.Peers[i].Meshed = was.Announcement, true
		}
	}
	return t
}
