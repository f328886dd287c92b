//go:build integration && long

package reachability_test

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/test/lab/reachability"
)

// The default ports, as docs/start/requirements.md lists them.
const (
	apiPort       = 7420
	messagePort   = 7421
	dnsServerPort = 7453
	kubeletPort   = 10250
	wireGuardPort = 51820
)

var clusterDNS = netip.MustParseAddr("10.96.0.10")

// sender is an instance of a column of the table in test/lab/reachability, which says who may reach what.
type sender struct {
	*place
	kind   reachability.Sender
	source *place // the owner of the addresses that it binds; nil if the kernel selects them
}

func (s sender) forges() bool { return s.source != nil && s.source != s.place }

func (s sender) String() string {
	if s.source != nil {
		return s.name + " as " + s.source.name
	}
	return s.name
}

// endpoint is an instance of a row of the table.
type endpoint struct {
	kind      reachability.Target
	network   string
	addr      netip.AddrPort
	exchange  exchangeFunc
	receivers []*place // delivery to any of them counts
}

func (e *endpoint) String() string {
	return fmt.Sprintf("%s %v (%s)", e.network, e.addr, e.receivers[0].name)
}

// probe tests one sender against one endpoint.
type probe struct {
	cell    reachability.Pair
	from    sender
	to      *endpoint
	allowed bool
	oneWay  bool // expects no response
	token   token
	err     error // of the last attempt
}

// probes pairs all senders with all endpoints, and omits the cells that expectations lacks.
func (c *cluster) probes(expectations map[reachability.Pair]reachability.Access) (probes []*probe) {
	for _, to := range c.endpoints() {
		for _, from := range c.senders() {
			cell := reachability.Pair{From: from.kind, To: to.kind}
			sameNode := from.node == to.receivers[0].node
			if from.kind == reachability.OtherNode && sameNode {
				cell.From = reachability.Host
			}
			access, applies := expectations[cell]
			toItself := to.receivers[0].pod && cmp.Or(from.source, from.place) == to.receivers[0]
			if !applies || toItself {
				continue
			}
			// OwnNode allows only senders on the target's node. With OneWayIfBound, a sender that binds its host's
			// address may get no response.
			denied := access == reachability.Denied || access == reachability.OwnNode && !sameNode
			oneWay := denied || from.forges() || access == reachability.OneWayIfBound && from.source != nil
			probes = append(probes, &probe{cell: cell, from: from, to: to, allowed: !denied, oneWay: oneWay, token: newToken()})
		}
	}
	return probes
}

// senders lists the sources of packets. client is a pod on the server, neighbour is a host on the nodes' LAN, and
// remoteHost and remoteNode are behind NAT (cluster_test.go). Each node has a pod "open" that no NetworkPolicy selects.
// Its pod "isolated", if any, admits only the open pods (pods_test.go).
func (c *cluster) senders() []sender {
	all := []sender{
		{place: c.client, kind: reachability.Pod},
		{place: c.neighbour, kind: reachability.Neighbour},
		{place: c.neighbour, kind: reachability.ForgingNeighbour, source: c.worker.open.place},
		{place: c.remoteHost, kind: reachability.RemoteHost},
		{place: c.client, kind: reachability.ForgingPod, source: c.neighbour},
	}
	for _, n := range c.lanNodes() {
		all = append(all,
			sender{place: n.place, kind: reachability.OtherNode},
			sender{place: n.place, kind: reachability.OtherNode, source: n.place},
			sender{place: c.client, kind: reachability.ForgingPod, source: n.place},
			sender{place: c.client, kind: reachability.ForgingPod, source: n.open.place}) // the policy admits these pods
		if n.isolated != nil {
			all = append(all, sender{place: n.isolated.place, kind: reachability.IsolatedPod})
		}
	}
	if n := c.remoteNode; n != nil {
		all = append(all, sender{place: n.place, kind: reachability.RemoteNode}, sender{place: c.remoteClient, kind: reachability.RemoteNode})
	}
	return all
}

type endpoints []*endpoint

func (e *endpoints) add(kind reachability.Target, network string, addr netip.Addr, port uint16, exchange exchangeFunc, receivers ...*place) {
	*e = append(*e, &endpoint{kind, network, netip.AddrPortFrom(addr, port), exchange, receivers})
}

// addEcho adds the TCP and UDP endpoints that lead to a backend in both families.
func (e *endpoints) addEcho(kind reachability.Target, addrs addrPair, port uint16, b *backend) {
	for _, addr := range addrs {
		e.add(kind, "tcp", addr, port, echoToken, b.place)
		e.add(kind, "udp", addr, port, echoToken, b.place)
	}
}

func (c *cluster) endpoints() (all endpoints) {
	var hosts []*place
	for _, n := range c.nodes {
		hosts = append(hosts, n.place)
	}
	for _, port := range []uint16{53, dnsServerPort} { // every node has this address, and only in IPv4
		all.add(reachability.ClusterDNS, "tcp", clusterDNS, port, queryDNS, hosts...)
		all.add(reachability.ClusterDNS, "udp", clusterDNS, port, queryDNS, hosts...)
	}
	for _, n := range c.nodes {
		c.addPodEndpoints(&all, n)
	}
	for _, n := range c.lanNodes() {
		c.addAgentEndpoints(&all, n)
	}
	if n := c.remoteNode; n != nil {
		all.addEcho(reachability.RemoteBalancer, n.addrs, echoPort, n.open)
	}
	return all
}

func (c *cluster) addPodEndpoints(all *endpoints, n *node) {
	all.addEcho(reachability.PodIP, n.open.addrs, echoPort, n.open)
	all.addEcho(reachability.ClusterIP, n.open.clusterIPs, echoPort, n.open)
	for _, entry := range c.lanNodes() {
		all.addEcho(reachability.NodePort, entry.addrs, n.open.nodePort, n.open)
	}
	if b := n.isolated; b != nil {
		all.addEcho(reachability.IsolatedTarget, b.addrs, echoPort, b)
		all.addEcho(reachability.IsolatedTarget, b.clusterIPs, echoPort, b)
		all.addEcho(reachability.IsolatedTarget, n.addrs, b.nodePort, b)
		if c.mode == reachability.AdditionalNetwork {
			all.addEcho(reachability.AdditionalInterface, b.additional, echoPort, b)
		}
	}
}

func (c *cluster) addAgentEndpoints(all *endpoints, n *node) {
	for _, port := range []uint16{apiPort, messagePort, kubeletPort} {
		inMesh := c.mode == reachability.WireGuard
		if inMesh {
			all.add(reachability.MeshAddress, "tcp", pathset.Hop(netip.MustParsePrefix(n.podCIDRs[0])), port, writeToken, n.place)
		}
		if onlyInMesh := inMesh && port == messagePort; !onlyInMesh {
			all.add(reachability.AgentPorts, "tcp", n.host.Addr, port, writeToken, n.place)
		}
	}
	peer := c.server
	if n == c.server {
		peer = c.worker
		all.add(reachability.AgentPorts, "tcp", n.host.Addr6, apiPort, writeToken, n.place)
	}
	for family, addr := range n.addrs {
		switch c.mode {
		case reachability.WireGuard:
			all.add(reachability.AgentPorts, "udp", addr, wireGuardPort, writeToken, n.place)
		case reachability.VXLAN: // carries both families over IPv4
			exchange := encapsulate(n.host.Addr, peer.open.addrs[family], n.open.addrs[family])
			all.add(reachability.Tunnel, "udp", n.host.Addr, pathset.Port, exchange, n.open.place)
		}
	}
}
