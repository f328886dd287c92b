package routes

import (
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/nodeaddress"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// The delays before a read of the kernel.
const (
	settleFor = 50 * time.Millisecond // between a change in the kernel and the read, because more may follow
	retryMin  = 200 * time.Millisecond
	retryMax  = 30 * time.Second
)

// Reading the kernel takes time for each node. Beyond manyNodes, reads are therefore further
// apart, and changes of Nodes share them.
const (
	manyNodes     = 100
	settlePerNode = settleFor / manyNodes
	settleMax     = time.Second
)

// state holds what the desired routes depend on. Its methods read no clock and do no I/O.
type state struct {
	node   string
	nodes  map[string]pathset.Machine // with an address and a pod CIDR
	meshed bool                       // the WireGuard mesh carries the traffic of all nodes
}

// hostNetwork is the result of reading the kernel.
type hostNetwork struct {
	links []pathset.Link
	paths pathset.Paths
	ipv6  bool // the host can have IPv6 routes
}

// replaceAll applies a full list of Nodes and the Mesh.
func (s *state) replaceAll(objects []api.Object) {
	s.nodes = map[string]pathset.Machine{}
	s.meshed = slices.ContainsFunc(objects, carriesTraffic)
	for _, o := range objects {
		if n, ok := o.(*corev1.Node); ok {
			if m, ok := machineOf(n); ok {
				s.nodes[m.Name] = m
			}
		}
	}
}

// follow applies watch events, and reports whether they affect routes. Most changes of Nodes do not.
func (s *state) follow(changes []feed.ObjectChange) (changed bool) {
	same := true
	for _, c := range changes {
		if c.Key == mesh.ObjectKey {
			meshed := carriesTraffic(c.Object)
			same = same && s.meshed == meshed
			s.meshed = meshed
			continue
		}
		was := s.nodes[c.Key.Name]
		delete(s.nodes, c.Key.Name)
		if n, ok := c.Object.(*corev1.Node); ok {
			if m, ok := machineOf(n); ok {
				s.nodes[m.Name] = m
			}
		}
		same = same && was == s.nodes[c.Key.Name]
	}
	return !same
}

// carriesTraffic reports whether o is the Mesh object, in a phase in which pod traffic uses the mesh.
func carriesTraffic(o api.Object) bool {
	m, ok := o.(*troupev1.Mesh)
	return ok && (m.Spec.Phase == troupev1.MeshOn || m.Spec.Phase == troupev1.MeshStopping)
}

// machineOf extracts a Node's routing information. It returns false without an IPv4 InternalIP and pod CIDR.
func machineOf(n *corev1.Node) (m pathset.Machine, ok bool) {
	i := slices.IndexFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Type == corev1.NodeInternalIP })
	pods, err := netip.ParsePrefix(n.Spec.PodCIDR)
	if i < 0 || err != nil || !pods.Addr().Is4() {
		return m, false
	}
	addr, err := netip.ParseAddr(n.Status.Addresses[i].Address)
	if err != nil || !addr.Is4() {
		return m, false
	}
	agent, _ := netip.ParseAddrPort(api.AddressOf(n)) // a single node has none
	mode := n.Labels[api.PodNetworkLabel]
	announced, _ := mesh.AnnouncementOf(n) // the node's WireGuard settings, if it has any
	return pathset.Machine{
		Addr6: nodeaddress.Host(n, clusternet.IPv6), Pods6: clusternet.IPv6.PodCIDR(n).Masked(),
		Name: n.Name, Addr: addr, Pods: pods.Masked(), Agent: agent, Tunnelled: mode == api.PodNetworkTunnel, Joining: mode == "",
		Meshed: addr == mesh.Address(pods), MeshMTU: announced.MTU,
	}, true
}

// settleDelay returns the time between a change in the kernel and the read.
func (s *state) settleDelay() time.Duration {
	delay := max(settleFor, time.Duration(len(s.nodes))*settlePerNode)
	return min(delay, settleMax)
}

// desired returns the desired routes: none while this node lacks an address or a pod CIDR.
func (s *state) desired(host hostNetwork) pathset.Desired {
	own, ok := s.localNode()
	if !ok {
		return pathset.Desired{Paths: pathset.None()}
	}
	if !host.ipv6 {
		own.Pods6 = netip.Prefix{}
	}
	return pathset.For(own, s.otherNodes(), host.links)
}

// probeTargets returns the neighbors with which to test whether pod traffic passes without a tunnel.
func (s *state) probeTargets(links []pathset.Link) []pathset.Question {
	own, ok := s.localNode()
	if !ok {
		return nil
	}
	return pathset.Questions(own, s.otherNodes(), links)
}

func (s *state) localNode() (pathset.Machine, bool) {
	own, ok := s.nodes[s.node]
	own.Meshed = own.Meshed || s.meshed
	return own, ok
}

func (s *state) otherNodes() (others []pathset.Machine) {
	for name, m := range s.nodes {
		if name != s.node {
			others = append(others, m)
		}
	}
	return others
}
