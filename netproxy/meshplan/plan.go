// Package meshplan decides a node's paths in the WireGuard mesh: which endpoint to try for each peer,
// and which peers to reach through a relay. It reads no clock and does no I/O.
//
// Every pair of nodes keeps trying to establish a direct link, which both ends probe. A pair without
// one uses the first relay, in an order that all nodes share, that has a direct link to both. WireGuard
// accepts a node's addresses only from the peer to which it routes them, so both ends must select
// the same relay. They do so without a leader, because each relay reports its links in its probe
// replies, and the conditions are symmetric.
//
// A node has two addresses in its pod CIDR. Its link address is always routed over the direct link, so
// probes use it. Its mesh address takes the same path as its pods, which can be through a relay.
package meshplan

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
)

const (
	// joinWindow is how long a joining node can complete a handshake before it is a member.
	joinWindow = 30 * time.Second
	// revokeDelay lets a node that leaves the cluster receive the last responses.
	revokeDelay = 3 * time.Second
	// reportTTL outlasts a restart of the relay's agent.
	reportTTL = 30 * time.Second
)

// Plan is one node's view of the mesh.
type Plan struct {
	// Mapping derives the peers' IPv6 pod CIDRs, which take the same paths. It is zero in an IPv4 cluster.
	Mapping clusternet.Mapping

	self          mesh.Peer
	links         map[string]*link        // by node
	byAddr        map[netip.Addr]*link    // by mesh address and by link address
	relays        []*link                 // in order of preference
	joiningKeys   map[mesh.Key]time.Time  // the expiry times of joining nodes' keys
	resolvedNames map[string][]netip.Addr // the addresses of endpoints' DNS names
	serverHints   []netip.Addr            // addresses at which a server may be reachable
	foundAt       map[string][]netip.Addr // by node: where it has responded outside the mesh, the newest first
}

// New returns a plan without peers.
func New() *Plan {
	return &Plan{links: map[string]*link{}, joiningKeys: map[mesh.Key]time.Time{}, resolvedNames: map[string][]netip.Addr{}, foundAt: map[string][]netip.Addr{}}
}

// Update sets the nodes. self has this node's current announcement. learned has the endpoints that
// worked before the agent started, by node.
func (p *Plan) Update(now time.Time, self mesh.Peer, peers []mesh.Peer, learned map[string]netip.AddrPort) {
	p.self = self
	current := map[string]*link{}
	for _, peer := range peers {
		conflictsWithSelf := peer.PublicKey == self.PublicKey || peer.Pods.Overlaps(self.Pods)
		if peer.Node == self.Node || !peer.Announced() || conflictsWithSelf {
			continue
		}
		l := p.links[peer.Node]
		if l == nil || l.PublicKey != peer.PublicKey || l.Pods != peer.Pods {
			l = &link{createdAt: now, lastGoodEndpoint: learned[peer.Node]}
		}
		l.Peer, l.removedAt, current[peer.Node] = peer, time.Time{}, l
	}
	// A deleted node keeps its link until expire removes it, unless a current peer has its name, key or pod CIDR.
	for name, l := range p.links {
		replaced := current[name] != nil || slices.ContainsFunc(peers, func(peer mesh.Peer) bool {
			return peer.Node == name || peer.PublicKey == l.PublicKey || peer.Pods.Overlaps(l.Pods)
		})
		if !replaced {
			l.removedAt, current[name] = cmp.Or(l.removedAt, now), l
		}
	}
	p.links = current
	p.reindex()
}

// reindex rebuilds byAddr and relays. Designated relays are preferred to server nodes.
func (p *Plan) reindex() {
	p.byAddr, p.relays = map[netip.Addr]*link{}, nil
	for _, l := range p.sortedLinks() {
		p.byAddr[mesh.Address(l.Pods)], p.byAddr[mesh.LinkAddress(l.Pods)] = l, l
		if l.removedAt.IsZero() && l.Relay {
			p.relays = append(p.relays, l)
		}
	}
	for _, l := range p.sortedLinks() {
		if l.removedAt.IsZero() && l.Server && !l.Relay {
			p.relays = append(p.relays, l)
		}
	}
}

func (p *Plan) sortedLinks() []*link {
	return slices.SortedFunc(maps.Values(p.links), func(a, b *link) int { return cmp.Compare(a.Node, b.Node) })
}

// AddGuest lets a joining node complete a handshake. A guest has no allowed IPs.
func (p *Plan) AddGuest(now time.Time, key mesh.Key) { p.joiningKeys[key] = now.Add(joinWindow) }

// DevicePeer is a peer as the WireGuard interface has it.
type DevicePeer struct {
	Endpoint  netip.AddrPort
	Handshake time.Time // on the wall clock; zero if there was none
	Received  int64     // bytes
	Allowed   []netip.Prefix
}

// Change is a change of one peer of the interface. Allowing a prefix takes it from any other peer.
type Change struct {
	Key      mesh.Key
	Remove   bool           // first; adding the peer again starts a new handshake immediately
	Endpoint netip.AddrPort // invalid: unchanged
	Allow    []netip.Prefix
	Replace  bool // Allow replaces the peer's prefixes
	Add      bool // the peer must exist afterwards
}

// Probe is a request to send to another node's agent.
type Probe struct {
	To     netip.Addr
	Report bool // the reply should list the node's links
	Echo   bool // also send an ICMP echo request, which the kernel answers while the agent is down
	Large  bool // the probe and its reply fill the MTU
}

// Step is what to do now.
type Step struct {
	Changes []Change
	Probes  []Probe
	Routes  []netip.Prefix // the IPv4 pod CIDRs of the peers
	Next    time.Duration  // until the next step
}

// Step compares the plan with the interface's peers. keep reports whether a deleted server is still
// needed, because it has not left Raft's configuration yet.
func (p *Plan) Step(now time.Time, device map[mesh.Key]DevicePeer, keep func(mesh.Peer) bool) Step {
	p.expire(now, keep)
	links := p.sortedLinks()
	for _, l := range links {
		if !l.observed {
			p.adopt(now, l, device)
		}
		l.observe(now, device[l.PublicKey])
	}
	step, allowed := Step{Next: probeEvery}, map[*link][]netip.Prefix{}
	for _, l := range links {
		l.via = p.selectRelay(now, l)
		allowed[l] = append(allowed[l], netip.PrefixFrom(mesh.LinkAddress(l.Pods), 32))
		next := cmp.Or(l.via, l)
		allowed[next] = append(allowed[next], l.Pods)
		if pods6 := p.Mapping.Prefix(l.Pods); pods6.IsValid() {
			allowed[next] = append(allowed[next], pods6)
		}
		step.Routes = append(step.Routes, l.Pods)
	}
	step.Changes = p.peerChanges(now, links, allowed, device)
	needsRelay := slices.ContainsFunc(links, func(l *link) bool { return !l.up || l.overdue() })
	for _, l := range links {
		if l.startProbeIfDue(now) {
			step.Probes = append(step.Probes, Probe{To: mesh.LinkAddress(l.Pods), Report: needsRelay && (l.Server || l.Relay), Echo: l.overdue()})
			if l.needsLargeProbe(now) {
				step.Probes = append(step.Probes, Probe{To: mesh.LinkAddress(l.Pods), Large: true})
			}
			if l.via != nil {
				step.Probes = append(step.Probes, Probe{To: mesh.Address(l.Pods)})
			}
		}
		if l.urgent(now) {
			step.Next = urgentEvery
		}
	}
	return step
}

// expire forgets expired keys of joining nodes, and the links of deleted nodes after revokeDelay.
func (p *Plan) expire(now time.Time, keep func(mesh.Peer) bool) {
	maps.DeleteFunc(p.joiningKeys, func(_ mesh.Key, until time.Time) bool { return now.After(until) })
	for name, l := range p.links {
		switch {
		case l.removedAt.IsZero():
		case l.Server && keep(l.Peer):
			l.removedAt = now
		case now.Sub(l.removedAt) >= revokeDelay:
			delete(p.links, name)
			p.reindex()
		}
	}
}

// adopt takes over what a previous agent left on the interface, so that a restart changes no path.
func (p *Plan) adopt(now time.Time, l *link, device map[mesh.Key]DevicePeer) {
	for _, relay := range p.relays {
		if relay != l && slices.Contains(device[relay.PublicKey].Allowed, l.Pods) {
			l.via, relay.lastReport = relay, now
			relay.reaches = append(relay.reaches, mesh.Address(l.Pods))
		}
	}
	if l.observed = true; l.via == nil && !device[l.PublicKey].Handshake.IsZero() {
		l.up, l.lastReply = true, now
	}
}

// selectRelay returns the relay for l, or nil for the direct link.
func (p *Plan) selectRelay(now time.Time, l *link) *link {
	// A new link gets the time of one handshake attempt before it falls back to a relay.
	if l.up || l.via == nil && now.Sub(l.createdAt) < attemptEvery {
		return nil
	}
	for _, relay := range p.relays {
		reporting := relay.up && now.Sub(relay.lastReport) < reportTTL
		if relay != l && reporting && slices.Contains(relay.reaches, mesh.Address(l.Pods)) {
			return relay
		}
	}
	if relay := l.via; slices.Contains(p.relays, relay) && relay.up && now.Sub(relay.lastReport) >= reportTTL {
		return relay // only its agent is down
	}
	return nil
}

// peerChanges returns the changes that give the interface the desired peers and allowed IPs. It re-creates a
// peer whose link is due for a handshake at another endpoint.
func (p *Plan) peerChanges(now time.Time, links []*link, allowed map[*link][]netip.Prefix, device map[mesh.Key]DevicePeer) (changes []Change) {
	wanted, keys := map[netip.Prefix]bool{}, map[mesh.Key]bool{}
	for l, prefixes := range allowed {
		keys[l.PublicKey] = true
		for _, prefix := range prefixes {
			wanted[prefix] = true
		}
	}
	for key := range p.joiningKeys {
		if peer, exists := device[key]; !keys[key] && (!exists || len(peer.Allowed) > 0) {
			changes = append(changes, Change{Key: key, Add: true, Replace: true})
		}
		keys[key] = true
	}
	for key := range device {
		if !keys[key] {
			changes = append(changes, Change{Key: key, Remove: true})
		}
	}
	for _, l := range links {
		actual, exists := device[l.PublicKey]
		c := Change{Key: l.PublicKey, Add: true, Allow: allowed[l]}
		c.Replace = slices.ContainsFunc(actual.Allowed, func(prefix netip.Prefix) bool { return !wanted[prefix] })
		if !exists || l.needsNewAttempt(now) {
			c.Remove, c.Endpoint = exists, l.nextEndpoint(now, p.candidates(l))
		}
		isMissing := func(prefix netip.Prefix) bool { return !slices.Contains(actual.Allowed, prefix) }
		if !exists || c.Remove || c.Replace || slices.ContainsFunc(c.Allow, isMissing) {
			changes = append(changes, c)
		}
	}
	return changes
}

// Reply is the response to a [Probe].
type Reply struct {
	From      netip.Addr
	RoundTrip time.Duration
	Echo      bool // the kernel has replied, not the agent
	Large     bool
	Report    bool
	Reaches   []netip.Addr // if Report: the mesh addresses of the nodes to which the sender has a link
}

// Replied records a reply. It reports whether a path may change, so that the next step should not wait.
func (p *Plan) Replied(now time.Time, r Reply) (changed bool) {
	l := p.byAddr[r.From]
	switch {
	case l == nil:
		return false
	case r.From == mesh.Address(l.Pods):
		l.relayedRoundTrip = r.RoundTrip
		return false
	case r.Large:
		l.lastLargeReply, l.largeMissed = now, 0
		return false
	case !r.Echo && l.needsLargeProbe(now):
		// A small probe got through. The large one that accompanied it counts as lost until its reply resets the
		// count.
		l.largeMissed++
	}
	changed = !l.up || r.Report && !slices.Equal(l.reaches, r.Reaches)
	l.up, l.lastReply, l.missedProbes, l.roundTrip = true, now, 0, r.RoundTrip
	if r.Report {
		l.reaches, l.lastReport = r.Reaches, now
	}
	return changed
}

// Report returns the mesh addresses of the nodes to which this one has a link.
func (p *Plan) Report() (reaches []netip.Addr) {
	for addr, l := range p.byAddr {
		if l.up && addr == mesh.Address(l.Pods) {
			reaches = append(reaches, addr)
		}
	}
	slices.SortFunc(reaches, netip.Addr.Compare)
	return reaches
}

// IsNode reports whether addr is the mesh address or the link address of a peer. It is false until a step
// has seen the peer, so that a restarted relay does not report that it has no links.
func (p *Plan) IsNode(addr netip.Addr) bool {
	l := p.byAddr[addr]
	return l != nil && l.observed
}
