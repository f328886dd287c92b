package meshplan_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/netproxy/meshplan"
)

const tick = 50 * time.Millisecond

// world models WireGuard interfaces on a network with NATs, on a virtual clock. Packets take no time.
type world struct {
	now        time.Time
	nodes      []*node
	cut        map[[2]string]bool // pairs of nodes between which no packet passes
	loss       float64
	dropsLarge bool
	rand       *rand.Rand
}

// node is a simulated host. device holds its WireGuard peers, which outlive an agent restart, and changes counts their
// updates. next is when its plan runs again.
type node struct {
	mesh.Peer
	site      string     // "" for a public host
	public    netip.Addr // of the host or its NAT
	off       bool
	plan      *meshplan.Plan // nil while the agent is down
	next      time.Time
	device    map[mesh.Key]meshplan.DevicePeer
	contacted map[mesh.Key]bool // whose replies its NAT lets in
	changes   int
}

func newWorld(seed uint64) *world {
	return &world{now: time.Unix(1e9, 0), cut: map[[2]string]bool{}, rand: rand.New(rand.NewPCG(seed, 0))}
}

// add creates a node. All sites use the same private addresses.
func (w *world) add(name, site string, server bool) *node {
	i := byte(len(w.nodes) + 1)
	n := &node{site: site, public: netip.AddrFrom4([4]byte{203, 0, i, 1}), device: map[mesh.Key]meshplan.DevicePeer{}, contacted: map[mesh.Key]bool{}}
	own := n.public
	if site != "" {
		neighbours := slices.DeleteFunc(slices.Clone(w.nodes), func(other *node) bool { return other.site != site })
		own = netip.AddrFrom4([4]byte{192, 168, 1, byte(len(neighbours) + 2)})
	}
	n.Peer = mesh.Peer{
		Node: name, Pods: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 244, i, 0}), 24), Server: server,
		Announcement: mesh.Announcement{PublicKey: mesh.Key{i}, Port: 51820, Networks: []netip.Prefix{netip.PrefixFrom(own, 24)}},
	}
	n.plan, w.nodes = meshplan.New(), append(w.nodes, n)
	w.update()
	return n
}

func (w *world) update() {
	var peers []mesh.Peer
	for _, n := range w.nodes {
		peers = append(peers, n.Peer)
	}
	for _, n := range w.nodes {
		if n.plan != nil {
			n.plan.Update(w.now, n.Peer, peers, nil)
		}
	}
}

func (w *world) restartAgent(n *node) {
	n.plan = meshplan.New()
	w.update()
}

func (w *world) reboot(n *node) {
	n.off, n.device, n.contacted = false, map[mesh.Key]meshplan.DevicePeer{}, map[mesh.Key]bool{}
	w.restartAgent(n)
}

func pair(a, b *node) [2]string { return [2]string{min(a.Node, b.Node), max(a.Node, b.Node)} }

// seenBy returns the endpoint from which the packets of n reach other.
func (n *node) seenBy(other *node) netip.AddrPort {
	if n.site != "" && n.site == other.site {
		return netip.AddrPortFrom(n.Networks[0].Addr(), n.Port)
	}
	return netip.AddrPortFrom(n.public, n.Port)
}

// transmit sends one UDP packet, and reports whether the WireGuard interface of to has accepted it.
func (w *world) transmit(from, to *node, handshake bool) bool {
	from.contacted[to.PublicKey] = true
	reachable := to.site == "" || to.site == from.site || from.site == "" && to.contacted[from.PublicKey]
	peer, known := to.device[from.PublicKey]
	if from.off || to.off || w.cut[pair(from, to)] || !reachable || from.device[to.PublicKey].Endpoint != to.seenBy(from) ||
		!known || !handshake && peer.Handshake.IsZero() || w.rand.Float64() < w.loss {
		return false
	}
	peer.Endpoint, peer.Received = from.seenBy(to), peer.Received+1
	to.device[from.PublicKey] = peer
	return true
}

func (w *world) handshake(from, to *node) {
	if w.transmit(from, to, true) && w.transmit(to, from, true) {
		for a, b := range map[*node]*node{from: to, to: from} {
			peer := a.device[b.PublicKey]
			peer.Handshake = w.now
			a.device[b.PublicKey] = peer
		}
	}
}

// peerFor returns the node to which the interface of n routes addr.
func (w *world) peerFor(n *node, addr netip.Addr) (found *node) {
	bits := -1
	for _, other := range w.nodes {
		for _, prefix := range n.device[other.PublicKey].Allowed {
			if prefix.Contains(addr) && prefix.Bits() > bits {
				found, bits = other, prefix.Bits()
			}
		}
	}
	return found
}

// send carries an inner packet, and returns the node that receives it; nil if it is dropped. It takes at most two hops,
// because a path has at most one relay.
func (w *world) send(at *node, source, to netip.Addr) *node {
	for range 2 {
		next := w.peerFor(at, to)
		if next == nil || at.device[next.PublicKey].Handshake.IsZero() || !w.transmit(at, next, false) || w.peerFor(next, source) != at {
			return nil
		}
		if at = next; at.Pods.Contains(to) {
			return at
		}
	}
	return nil
}

// connected reports whether the pods of two nodes can exchange packets.
func (w *world) connected(a, b *node) bool {
	x, y := mesh.Address(a.Pods).Next(), mesh.Address(b.Pods).Next()
	return w.send(a, x, y) == b && w.send(b, y, x) == a
}

func (w *world) apply(n *node, c meshplan.Change) {
	if n.changes++; c.Remove {
		delete(n.device, c.Key)
	}
	if !c.Add {
		return
	}
	for key, other := range n.device {
		other.Allowed = slices.DeleteFunc(slices.Clone(other.Allowed), func(p netip.Prefix) bool { return slices.Contains(c.Allow, p) || key == c.Key && c.Replace })
		n.device[key] = other
	}
	peer, existed := n.device[c.Key]
	if peer.Allowed = append(peer.Allowed, c.Allow...); c.Endpoint.IsValid() {
		peer.Endpoint = c.Endpoint
	}
	n.device[c.Key] = peer
	if i := slices.IndexFunc(w.nodes, func(other *node) bool { return other.PublicKey == c.Key }); !existed && i >= 0 {
		w.handshake(n, w.nodes[i])
	}
}

// probe delivers a probe and its reply. A node's link address, which ends in .255, tests the direct link, while its
// mesh address takes the same path as its pods. If the target's agent is down, only an Echo probe gets a reply.
func (w *world) probe(n *node, p meshplan.Probe) {
	source := mesh.Address(n.Pods)
	if p.To.As4()[3] == 255 {
		source = mesh.LinkAddress(n.Pods)
	}
	target := w.send(n, source, p.To)
	answers := target != nil && target.plan != nil && target.plan.IsNode(source)
	if target == nil || p.Large && w.dropsLarge || !answers && !p.Echo || w.send(target, p.To, source) != n {
		return
	}
	reply := meshplan.Reply{From: p.To, RoundTrip: time.Millisecond, Large: p.Large, Echo: !answers, Report: p.Report && answers}
	if reply.Report {
		reply.Reaches = target.plan.Report()
	}
	if n.plan.Replied(w.now, reply) {
		n.next = w.now
	}
}

// run advances the clock by d, and calls each, if that is not nil, after every tick.
func (w *world) run(d time.Duration, each func()) {
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(tick) {
		for _, i := range w.rand.Perm(len(w.nodes)) {
			if n := w.nodes[i]; !n.off && n.plan != nil && !w.now.Before(n.next) {
				step := n.plan.Step(w.now, maps.Clone(n.device), func(mesh.Peer) bool { return false })
				n.next = w.now.Add(step.Next + time.Duration(w.rand.IntN(2))*tick)
				for _, c := range step.Changes {
					w.apply(n, c)
				}
				for _, p := range step.Probes {
					w.probe(n, p)
				}
			}
		}
		if each != nil {
			each()
		}
	}
}

// path describes how from reaches to.
func (w *world) path(from, to *node) string {
	for _, p := range from.plan.Paths(w.now) {
		if p.Peer == to.Node {
			return map[meshplan.Kind]string{meshplan.Connecting: "connecting", meshplan.Direct: "direct", meshplan.Relayed: fmt.Sprint("via ", p.Relay), meshplan.Down: "down"}[p.Kind]
		}
	}
	return "unknown"
}
