// Package pathset computes the routes from a node to the pods of other nodes. Its input
// is the list of nodes and the local links, and its output is the desired kernel state.
// It reads no clock and does no I/O.
//
// A node on the same link is the next hop of a direct route, unless the network drops
// packets with pod addresses. Traffic to any other node uses a VXLAN tunnel (RFC 7348)
// with one remote endpoint per node. The MAC address of an endpoint is derived from the
// node's IP, so nodes exchange nothing but Node objects.
//
// IPv6 takes a direct route where IPv4 does, if both nodes have IPv6 addresses in one /64. Otherwise it
// uses the same tunnel, so the network between the nodes needs no IPv6.
//
// A node in the WireGuard mesh needs neither. The mesh exists before the agent can read any Node,
// so package netproxy/wireguard writes its routes, and they apply once this package wants none.
package pathset

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api"
)

// The parameters of the VXLAN tunnel. The port is the default of Linux and flannel, so firewalls
// configured for Kubernetes allow it. The VNI differs from flannel's, so both can run on one host.
const (
	TunnelName = "troupe.116" // named after the VNI
	VNI        = 116
	Port       = api.TunnelPort

	// Overhead is what the tunnel adds to a packet over IPv4: outer IP header,
	// UDP, VXLAN and inner Ethernet header, in bytes.
	Overhead = 20 + 8 + 8 + 14
)

const (
	// RouteProtocol marks the routes of [Paths] in the kernel.
	RouteProtocol = 117
	// MeshName is the name of the WireGuard interface.
	MeshName = TunnelPrefix + "wg"
	// TunnelPrefix begins TunnelName, MeshName and the names of Troupe's other host interfaces.
	TunnelPrefix = "troupe."
)

// Machine is a node of the cluster.
type Machine struct {
	Name string
	Addr netip.Addr   // its InternalIP
	Pods netip.Prefix // its pod CIDR

	Addr6 netip.Addr   // its IPv6 InternalIP; invalid if it has none
	Pods6 netip.Prefix // its IPv6 pod CIDR; invalid if it has none

	// Tunnelled is set if the node's network drops packets with pod addresses.
	Tunnelled bool
	Joining   bool           // its agent has not reported yet
	Agent     netip.AddrPort // where its agent listens; may be invalid

	Meshed  bool // all traffic to and from it must use the WireGuard mesh
	MeshMTU int  // as it has announced; 0 if it has not
}

// Link is a host interface that is up and that Troupe did not create.
type Link struct {
	Name     string
	MTU      int            // bytes
	Prefixes []netip.Prefix // its addresses, with their prefix lengths
	Default  bool           // the default route uses it
}

// MAC is a hardware address.
type MAC [6]byte

func (m MAC) String() string {
	return fmt.Sprintf("%02x:%02x:%02x:%02x:%02x:%02x", m[0], m[1], m[2], m[3], m[4], m[5])
}

// EndOf returns the MAC address of a node's tunnel endpoint: a locally administered prefix, followed by
// the node's IPv4 address.
func EndOf(a netip.Addr) MAC {
	b := a.As4()
	return MAC{0x0a, 0x59, b[0], b[1], b[2], b[3]}
}

// Hop returns a node's own address in its pod CIDR, which is the first host address. Without a CIDR, it returns the zero Addr.
func Hop(pods netip.Prefix) netip.Addr {
	if !pods.IsValid() {
		return netip.Addr{} // its Next is invalid too, but does not equal it
	}
	return pods.Masked().Addr().Next()
}

// Tunnel is this node's VXLAN interface.
type Tunnel struct {
	Local netip.Addr // the outer source address; invalid: selected by routing
	MAC   MAC
	Own   netip.Addr // the interface's address, and so the source of packets masqueraded into the tunnel
	Own6  netip.Addr // the same for IPv6; invalid: IPv6 is disabled on the link
	MTU   int
	Up    bool
}

// Route is a route to another node's pod CIDR.
type Route struct {
	Link string
	Via  netip.Addr
	Src  netip.Addr // the source address for the host's own traffic
}

// Paths is the actual or desired routing state of the kernel.
type Paths struct {
	Tunnel     *Tunnel // nil: none
	Routes     map[netip.Prefix]Route
	Neighbours map[netip.Addr]MAC // the tunnel's neighbour entries: next hop to remote endpoint
	Ends       map[MAC]netip.Addr // the tunnel's FDB entries: remote endpoint to node address
}

// None returns empty Paths.
func None() Paths {
	return Paths{Routes: map[netip.Prefix]Route{}, Neighbours: map[netip.Addr]MAC{}, Ends: map[MAC]netip.Addr{}}
}

// Desired is the desired routing state of a node.
type Desired struct {
	Paths Paths
	// MTU is the size in bytes of the largest packet that reaches all other nodes unfragmented; 0 if there are
	// no other nodes.
	MTU int
	// Unreached holds the reason for each node that gets no route, by name.
	Unreached map[string]string
}

// For computes the paths from own to the other nodes. A node is on the same link if its address is in the
// subnet of own's address. Both ends decide from the same addresses and the same Tunnelled flags in their
// Node objects, so routing is symmetric. Nodes report their own addresses, so a node that claims another's
// address must not displace that node's route.
func For(own Machine, others []Machine, links []Link) Desired {
	desired := Desired{Paths: None(), Unreached: map[string]string{}}
	nodeLink := underlay(own.Addr, links)
	others = slices.SortedFunc(slices.Values(others), func(a, b Machine) int { return cmp.Compare(a.Name, b.Name) })
	taken := podCIDROwners{&own}
	for i, m := range others {
		if own.Meshed || m.Meshed {
			continue
		}
		if m.Addr == own.Addr {
			desired.Unreached[m.Name] = fmt.Sprintf("its address %v is also the address of node %s", m.Addr, own.Name)
			continue
		}
		at, holder := taken.find(m.Pods)
		if holder != nil {
			desired.Unreached[m.Name] = fmt.Sprintf("its pod CIDR %v overlaps that of node %s, %v", m.Pods, holder.Name, holder.Pods)
			continue
		}
		if m.Pods.Contains(nodeLink.addr) { // the route would replace the one to this node's LAN
			desired.Unreached[m.Name] = fmt.Sprintf("its pod CIDR %v includes this node's address %v", m.Pods, nodeLink.addr)
			continue
		}
		taken = slices.Insert(taken, at, &others[i])
		var direct hop
		if nodeLink.onLink(m.Addr) && !own.Tunnelled && !m.Tunnelled {
			direct = hop{nodeLink.link, m.Addr}
		}
		desired.addRoute(m, m.Pods, Hop(own.Pods), direct)
		if own.Pods6.IsValid() && m.Pods6.IsValid() {
			desired.addRoute(m, m.Pods6, Hop(own.Pods6), directIPv6(own, m, direct, links))
		}
	}
	minMTU := 0
	if own.Pods6.IsValid() {
		minMTU = MinMTU6 // the tunnel's packets are fragmented if the link carries less
	}
	if len(desired.Paths.Ends) > 0 {
		tunnel := &Tunnel{Local: nodeLink.addr, MAC: EndOf(own.Addr), Own: Hop(own.Pods), Own6: Hop(own.Pods6), MTU: max(nodeLink.link.MTU-Overhead, minMTU), Up: true}
		desired.Paths.Tunnel = tunnel
		desired.limitMTU(tunnel.MTU)
	}
	if all := append(others, own); slices.ContainsFunc(all, func(m Machine) bool { return m.Meshed }) {
		for _, m := range all {
			desired.limitMTU(m.MeshMTU)
		}
	}
	if i := slices.IndexFunc(links, func(l Link) bool { return l.Default }); i >= 0 && desired.MTU > 0 {
		desired.limitMTU(links[i].MTU) // or every full packet to the outside would be too large
	}
	if desired.MTU > 0 {
		desired.MTU = max(desired.MTU, minMTU)
	}
	return desired
}

// hop is the next hop of a direct route. The zero value stands for the tunnel.
type hop struct {
	link Link
	addr netip.Addr
}

// addRoute adds the route to one of m's pod CIDRs.
func (w *Desired) addRoute(m Machine, pods netip.Prefix, src netip.Addr, direct hop) {
	if direct.addr.IsValid() {
		w.Paths.Routes[pods] = Route{Link: direct.link.Name, Via: direct.addr, Src: src}
		w.limitMTU(direct.link.MTU)
		return
	}
	via := Hop(m.Pods)
	end := EndOf(m.Addr)
	if pods.Addr().Is6() {
		via = linkLocal(via)
	}
	w.Paths.Routes[pods] = Route{Link: TunnelName, Via: via, Src: src}
	w.Paths.Neighbours[via] = end
	w.Paths.Ends[end] = m.Addr
}

// limitMTU lowers w.MTU to mtu. In both, 0 means no limit.
func (w *Desired) limitMTU(mtu int) {
	if w.MTU == 0 || (mtu != 0 && mtu < w.MTU) {
		w.MTU = mtu
	}
}

// podCIDROwners are nodes whose pod CIDRs do not overlap, sorted by address.
type podCIDROwners []*Machine

// find returns the position of pods, and a node whose pod CIDR overlaps it, if there is one.
func (c podCIDROwners) find(pods netip.Prefix) (at int, holder *Machine) {
	at, _ = slices.BinarySearchFunc(c, pods.Masked().Addr(), func(m *Machine, a netip.Addr) int { return m.Pods.Masked().Addr().Compare(a) })
	for _, neighbour := range c[max(at-1, 0):min(at+1, len(c))] { // only the entries on either side of at can overlap
		if neighbour.Pods.Overlaps(pods) {
			return at, neighbour
		}
	}
	return at, nil
}

// uplink is the interface through which this node reaches other nodes.
type uplink struct {
	link    Link
	addr    netip.Addr   // invalid if no local interface has the node's address
	network netip.Prefix // the subnet of addr
}

func (u uplink) onLink(a netip.Addr) bool { return u.addr.IsValid() && u.network.Contains(a) }

// underlay returns the link that has the node's address. Behind NAT no link has it, and the result is the
// link of the default route.
func underlay(own netip.Addr, links []Link) uplink {
	const defaultMTU = 1500
	u := uplink{link: Link{MTU: defaultMTU}}
	for _, l := range links {
		for _, p := range l.Prefixes {
			if p.Addr() == own {
				return uplink{link: l, addr: own, network: p.Masked()}
			}
		}
		if l.Default {
			u.link = l
		}
	}
	return u
}

// Edit is the creation, update or deletion of a value.
type Edit[T any] struct{ Was, Is *T } // nil: absent

// Change is the difference between two Paths.
type Change struct {
	Tunnel     *Edit[Tunnel] // nil: unchanged
	Routes     map[netip.Prefix]Edit[Route]
	Neighbours map[netip.Addr]Edit[MAC]
	Ends       map[MAC]Edit[netip.Addr]
}

// Empty reports whether c changes nothing.
func (c Change) Empty() bool {
	return c.Tunnel == nil && len(c.Routes) == 0 && len(c.Neighbours) == 0 && len(c.Ends) == 0
}

// Diff returns the change that turns from into to.
func Diff(from, to Paths) Change {
	var c Change
	if !equalTunnels(from.Tunnel, to.Tunnel) {
		c.Tunnel = &Edit[Tunnel]{from.Tunnel, to.Tunnel}
	}
	if c.Remade() {
		from = withoutTunnel(from)
	}
	c.Routes = diff(from.Routes, to.Routes)
	c.Neighbours = diff(from.Neighbours, to.Neighbours)
	c.Ends = diff(from.Ends, to.Ends)
	return c
}

// Remade reports whether c deletes the existing tunnel, and with it the tunnel's routes, neighbours and
// FDB entries. A new Local address requires re-creating the tunnel; the kernel changes all else in place.
func (c Change) Remade() bool {
	e := c.Tunnel
	return e != nil && e.Was != nil && (e.Is == nil || e.Was.Local != e.Is.Local)
}

// withoutTunnel returns what remains of p after its tunnel is deleted.
func withoutTunnel(p Paths) Paths {
	left := None()
	for pods, r := range p.Routes {
		if r.Link != TunnelName {
			left.Routes[pods] = r
		}
	}
	return left
}

func equalTunnels(a, b *Tunnel) bool { return a == b || a != nil && b != nil && *a == *b }

func diff[K, V comparable](from, to map[K]V) map[K]Edit[V] {
	edits := map[K]Edit[V]{}
	for k, was := range from {
		is, ok := to[k]
		switch {
		case !ok:
			edits[k] = Edit[V]{Was: &was}
		case is != was:
			edits[k] = Edit[V]{&was, &is}
		}
	}
	for k, is := range to {
		if _, ok := from[k]; !ok {
			edits[k] = Edit[V]{Is: &is}
		}
	}
	return edits
}

// Apply returns a copy of p with c applied.
func (p Paths) Apply(c Change) Paths {
	next := Paths{Tunnel: p.Tunnel, Routes: maps.Clone(p.Routes), Neighbours: maps.Clone(p.Neighbours), Ends: maps.Clone(p.Ends)}
	if c.Remade() {
		next = withoutTunnel(p)
	}
	if c.Tunnel != nil {
		next.Tunnel = c.Tunnel.Is
	}
	apply(next.Routes, c.Routes)
	apply(next.Neighbours, c.Neighbours)
	apply(next.Ends, c.Ends)
	return next
}

func apply[K comparable, V any](m map[K]V, edits map[K]Edit[V]) {
	for k, e := range edits {
		if e.Is == nil {
			delete(m, k)
		} else {
			m[k] = *e.Is
		}
	}
}

// String formats the paths like the ip and bridge commands, sorted.
func (p Paths) String() string {
	var b strings.Builder
	if t := p.Tunnel; t != nil {
		fmt.Fprintf(&b, "link %s vxlan id %d local %v dstport %d lladdr %v mtu %d up %v\n", TunnelName, VNI, t.Local, Port, t.MAC, t.MTU, t.Up)
		fmt.Fprintf(&b, "addr %v/32 dev %s\n", t.Own, TunnelName)
		if t.Own6.IsValid() {
			fmt.Fprintf(&b, "addr %v/128 dev %s\n", t.Own6, TunnelName)
		}
	}
	for _, pods := range slices.SortedFunc(maps.Keys(p.Routes), netip.Prefix.Compare) {
		r := p.Routes[pods]
		fmt.Fprintf(&b, "route %v via %v dev %s src %v\n", pods, r.Via, r.Link, r.Src)
	}
	for _, hop := range slices.SortedFunc(maps.Keys(p.Neighbours), netip.Addr.Compare) {
		fmt.Fprintf(&b, "neigh %v lladdr %v dev %s\n", hop, p.Neighbours[hop], TunnelName)
	}
	for _, end := range slices.SortedFunc(maps.Keys(p.Ends), func(a, b MAC) int { return slices.Compare(a[:], b[:]) }) {
		fmt.Fprintf(&b, "fdb %v dst %v dev %s\n", end, p.Ends[end], TunnelName)
	}
	return b.String()
}
