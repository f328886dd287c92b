package nodemesh

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/meshplan"
)

// This file reports the mesh's health: for "troupe wireguard status", as problems, and as metrics.

// slowPhase is how long a phase (a step in turning the mesh on or off) can last before it is a problem.
const slowPhase = time.Minute

const lowerMTU = "start the agent of one of the two nodes with a lower --wireguard-mtu, such as 1280"

var pathKinds = map[meshplan.Kind]messages.MeshPath_Kind{
	meshplan.Direct: messages.MeshPath_KIND_DIRECT, meshplan.Relayed: messages.MeshPath_KIND_RELAYED, meshplan.Down: messages.MeshPath_KIND_DOWN,
}

func (m *Mesh) paths() []meshplan.Path {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.plan.Paths(time.Now())
}

// localView returns this node's paths.
func (m *Mesh) localView() *messages.MeshNode {
	m.mu.Lock()
	view := &messages.MeshNode{Node: m.node, Implementation: m.implementation, Mtu: uint32(m.topology.MTU())}
	if m.deviceErr != nil {
		view.Error = strings.ToValidUTF8(m.deviceErr.Error(), "")
	} else if m.ipv6Err != nil {
		view.Error = "the mesh carries no IPv6: " + strings.ToValidUTF8(m.ipv6Err.Error(), "")
	}
	m.mu.Unlock()
	for _, p := range m.paths() {
		if p.LosesLarge && view.Error == "" {
			view.Error = fmt.Sprintf("packets of %d bytes to or from node %s are lost, so large transfers hang: %s", view.Mtu, p.Peer, lowerMTU)
		}
		path := &messages.MeshPath{Peer: p.Peer, Kind: pathKinds[p.Kind], Relay: p.Relay}
		if p.Endpoint.IsValid() {
			path.Endpoint = p.Endpoint.String()
		}
		if !p.Handshake.IsZero() {
			path.HandshakeAge = durationpb.New(max(time.Since(p.Handshake), 0))
		}
		if p.RoundTrip > 0 {
			path.RoundTrip = durationpb.New(p.RoundTrip)
		}
		for _, at := range p.Candidates {
			path.Candidates = append(path.Candidates, at.String())
		}
		view.Paths = append(view.Paths, path)
	}
	return view
}

// Observe implements [reasons.Observer]. It warns of missing IPv6, of open cluster IPs, of servers that
// depend on a relay, and of a phase that does not complete.
func (m *Mesh) Observe(context.Context) (found []*messages.Observation, _ error) {
	m.mu.Lock()
	topology := m.topology
	since := m.phaseSince
	ipv6Err := m.ipv6Err
	m.mu.Unlock()
	cluster := m.cluster.Load()
	if topology.Active() && ipv6Err != nil {
		r := why.Stuck(catalog.IPv6Disabled, "carries no IPv6: %s", strings.ToValidUTF8(ipv6Err.Error(), ""))
		found = append(found, why.Observation(nodeKey(m.node), "", why.Of("WireGuard", r)))
	}
	if topology.Phase == troupev1.MeshOn && m.openByDefault(topology) {
		r := why.Stuck(catalog.MeshOpen, "lets every host on this node's networks reach cluster IPs: restart the agent with --wireguard-external-clients=none, or list the hosts that need access")
		found = append(found, why.Observation(nodeKey(m.node), "", why.Of("WireGuard", r)))
	}
	if !topology.Active() || cluster == nil || !cluster.Server {
		return found, nil
	}
	for _, p := range m.paths() {
		if p.Server && p.Kind == meshplan.Relayed && p.Peer < m.node { // the other end would report the same
			r := why.Stuck(catalog.ServersRelayed, "reaches server %s only through node %s, so the control plane depends on that relay: forward the WireGuard port to one of the two servers, and set --wireguard-endpoint there",
				nodeKey(p.Peer), nodeKey(p.Relay))
			found = append(found, why.Observation(nodeKey(m.node), "", why.Of("WireGuard", r)))
		}
	}
	waiting := blockingNodes(topology)
	incomplete := topology.Phase != troupev1.MeshOn && len(waiting) > 0
	if cluster.Leads() && incomplete && time.Since(since) >= slowPhase {
		r := why.Stuck(catalog.MeshIncomplete, `is still in the phase %s, and waits for %s such as %s: "troupe wireguard status" shows their paths; start a node that is down, or delete it if it is permanently lost`,
			topology.Phase, why.Count(len(waiting), "node"), nodeKey(waiting[0]))
		found = append(found, why.Observation(problem.Cluster, "", why.Of("the WireGuard mesh", why.Since(r, since, time.Time{}))))
	}
	return found, nil
}

// blockingNodes returns the nodes that hold up the phase. While one has published no key, no other can complete it.
func blockingNodes(t mesh.Topology) (nodes []string) {
	for _, p := range t.Peers {
		if t.Phase == troupev1.MeshPreparing && !p.Announced() {
			nodes = append(nodes, p.Node)
		}
	}
	if len(nodes) > 0 {
		return nodes
	}
	return t.Waiting()
}

func nodeKey(name string) api.Key { return api.Key{Resource: "nodes", Name: name} }

var pathsDesc = prometheus.NewDesc("troupe_wireguard_paths", "Paths from this node to the others in the WireGuard mesh.", []string{"kind"}, nil)

// Describe implements [prometheus.Collector].
func (m *Mesh) Describe(to chan<- *prometheus.Desc) { to <- pathsDesc }

// Collect implements [prometheus.Collector].
func (m *Mesh) Collect(to chan<- prometheus.Metric) {
	if !m.Topology().Active() {
		return
	}
	counts := map[meshplan.Kind]float64{}
	for _, p := range m.paths() {
		counts[p.Kind]++
	}
	for kind, name := range map[meshplan.Kind]string{meshplan.Direct: "direct", meshplan.Relayed: "relayed", meshplan.Down: "down"} {
		to <- prometheus.MustNewConstMetric(pathsDesc, prometheus.GaugeValue, counts[kind], name)
	}
}
