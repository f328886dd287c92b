// Package discovery finds the members of a cluster in its Node objects, so that a cluster needs no
// external directory. A directory such as Consul can be added on each node, to find nodes whose Node
// is missing or outdated. Neither source is trusted for identity.
package discovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/asynkron/protoactor-go/cluster"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/observe"
	"github.com/troupe-sh/troupe/cluster/membership"
)

// Config configures a [Provider].
type Config struct {
	Self      membership.Member   // this node; its Address is protoactor's own
	Directory membership.Provider // nil: the Node objects are the only source
	Seeds     *Seeds
	Log       *slog.Logger
	// MovedTo, if set, returns a server's new TLS address, which its Node may not show yet; otherwise
	// an invalid address. Call [Provider.Invalidate] when its results change.
	MovedTo func(node, machine string) netip.AddrPort
	// Connected, if set, returns the TLS address that a node has reported on its open connection to this
	// one; "" if it has none, or if a later claim has superseded that connection.
	Connected func(node string) string
	// ListedServers, if set, returns the directory's TLS addresses of servers outside any WireGuard mesh.
	// It includes the servers that wait to be accepted at a new address, which are no members yet.
	ListedServers func() []string
}

// Provider implements [membership.Provider]. A node is a member for as long as its Node
// exists; heartbeats decide whether it is alive.
type Provider struct {
	config  Config
	cluster *cluster.Cluster

	mu               sync.Mutex
	nodes            []node              // from the replica, in order of precedence
	directoryMembers []membership.Member // the directory's list from which members was merged
	members          []membership.Member // nil: it must be merged again
	servers          []string            // the TLS addresses of the servers in members, reachable ones first

	// Only Follow uses these.
	topology membership.Topology
	ids      map[string]string // protoactor's member ID, by machine and address
	nextID   int
}

var _ membership.Locator = (*Provider)(nil)

// New returns a Provider that knows only the seeds and the directory's members until
// [Provider.Follow] runs.
func New(c Config) *Provider { return &Provider{config: c} }

// StartMember implements [cluster.ClusterProvider].
func (p *Provider) StartMember(c *cluster.Cluster) error {
	host, port, err := c.ActorSystem.GetHostPort()
	if err != nil {
		return err
	}
	p.mu.Lock()
	// Resetting members makes the next read merge the sources again.
	p.cluster, p.config.Self.Address, p.members = c, net.JoinHostPort(host, strconv.Itoa(port)), nil
	p.mu.Unlock()
	if p.config.Directory != nil {
		return p.config.Directory.StartMember(c)
	}
	p.publish()
	return nil
}

// StartClient implements [cluster.ClusterProvider].
func (p *Provider) StartClient(*cluster.Cluster) error {
	return errors.New("client mode is not supported: every node must be a member")
}

// Shutdown implements [cluster.ClusterProvider].
func (p *Provider) Shutdown(graceful bool) error {
	if p.config.Directory != nil {
		return p.config.Directory.Shutdown(graceful)
	}
	return nil
}

// Follow keeps the members in sync with the replica's Nodes until ctx ends. Call it once,
// after StartMember.
func (p *Provider) Follow(ctx context.Context, hub *journal.Hub) {
	observe.Aspect(ctx, hub, "nodes", nodeOf, func(state *journal.State) {
		nodes := readNodes(state, p.config.Log)
		p.update(nodes)
		select {
		case <-time.After(pauseAfterUpdate(len(nodes))):
		case <-ctx.Done():
		}
	})
}

// pauseAfterUpdate lets the changes in a large cluster share an update, which takes time for
// each node. A node that connects meanwhile reports its own address.
func pauseAfterUpdate(nodes int) time.Duration {
	const fewNodes, perNode = 100, time.Millisecond
	return min(time.Duration(max(nodes-fewNodes, 0))*perNode, time.Second)
}

func (p *Provider) update(nodes []node) {
	p.mu.Lock()
	p.nodes, p.members = nodes, nil
	p.mu.Unlock()
	var servers []string
	for _, n := range nodes {
		if n.server {
			servers = append(servers, n.address.String())
		}
		for _, at := range n.addressesOutsideMesh() {
			servers = append(servers, at.String())
		}
	}
	p.config.Seeds.replace(servers)
	p.publish()
}

// publish announces the members. A directory owns protoactor's topology, because it knows
// when a member dies.
func (p *Provider) publish() {
	if p.config.Directory != nil {
		p.cluster.ActorSystem.EventStream.Publish(membership.Changed{})
		return
	}
	p.topology.Update(p.cluster, p.assignMemberIDs())
}

// assignMemberIDs gives a returning member a new ID, because protoactor blocks the ID of a member
// that has left.
func (p *Provider) assignMemberIDs() (members []membership.Listed) {
	ids := map[string]string{}
	for _, m := range p.Members() {
		at, err := netip.ParseAddrPort(m.Address)
		if err != nil {
			continue
		}
		key := m.Machine + "@" + m.Address
		if ids[key] = p.ids[key]; ids[key] == "" {
			p.nextID++
			ids[key] = fmt.Sprintf("%s~%d", m.Machine, p.nextID)
		}
		members = append(members, membership.Listed{
			Member: &cluster.Member{Id: ids[key], Host: at.Addr().String(), Port: int32(at.Port())}, Server: m.Is(membership.Server),
		})
	}
	p.ids = ids
	return members
}

// Members implements [membership.Provider].
func (p *Provider) Members() []membership.Member {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refresh()
	return p.members
}

// Servers returns the TLS addresses at which to look for a server, the most promising first.
func (p *Provider) Servers() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refresh()
	servers := slices.Clone(p.servers)
	for _, seed := range p.config.Seeds.Addresses() {
		if !slices.Contains(servers, seed) {
			servers = append(servers, seed)
		}
	}
	return servers
}

// refresh merges the sources if one has changed. The caller holds mu.
func (p *Provider) refresh() {
	listed := p.directoryMembers
	if p.config.Directory != nil {
		listed = p.config.Directory.Members() // immutable and never empty, so its first element identifies it
	}
	sameList := len(listed) == len(p.directoryMembers) && (len(listed) == 0 || &listed[0] == &p.directoryMembers[0])
	if p.members != nil && sameList {
		return
	}
	p.directoryMembers = listed
	nodes := slices.Clone(p.nodes)
	for i, n := range nodes {
		if n.server && p.config.MovedTo != nil {
			nodes[i].address = cmp.Or(p.config.MovedTo(n.name, n.machine), n.address)
		}
	}
	p.members, p.servers = merge(p.config.Self, listed, nodes)
}

// Invalidate makes the next call merge the sources again.
func (p *Provider) Invalidate() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.members = nil
}
