// Package nodemesh runs a node's part in the WireGuard mesh. The mesh lies below the agent: it comes
// up from a file before the agent contacts any node, and later follows the replica.
//
// Package netproxy/meshplan decides the paths, and netproxy/wireguard applies them.
package nodemesh

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/firewall"
	"github.com/troupe-sh/troupe/netproxy/meshplan"
	"github.com/troupe-sh/troupe/netproxy/wireguard"
)

// Config is what a [Mesh] needs before the node has joined.
type Config struct {
	Settings   *settings.Settings // its pod range must be the cluster's by the time of Open
	PrivateKey mesh.Key
	File       string // for [Saved]
	Addresses  func() settings.Addresses
	// InRaft reports whether a server is still in Raft's configuration.
	InRaft func(mesh.Peer) bool
	Log    *slog.Logger
}

// Mesh is a node's part in the mesh. It does nothing while the mesh is off.
type Mesh struct {
	config        Config
	node          string
	listensInMesh bool // the agent listens at its mesh address
	cluster       atomic.Pointer[Cluster]
	saving        sync.Mutex
	saved         Saved // what the file has; guarded by saving

	wakeDevice, wakeSync chan struct{}

	mu             sync.Mutex
	topology       mesh.Topology // the mesh's phase and peers
	phaseSince     time.Time
	savedEndpoints map[string]netip.AddrPort // from the file, for peers that the plan does not have yet
	announcement   mesh.Announcement         // this node's key and endpoints; zero until the interface works
	plan           *meshplan.Plan            // chooses the path to each peer
	handshakes     map[mesh.Key]bool         // the peers of the interface that have completed one
	sites          mesh.Sites                // as last sent to siteWatchers
	siteWatchers   map[*func(mesh.Sites)]bool
	implementation string
	deviceErr      error // of the interface
	ipv6Err        error // why the interface carries no IPv6 in a dual-stack cluster
}

// New returns a mesh with the saved peers.
func New(c Config, saved Saved) *Mesh {
	return &Mesh{
		config: c, node: c.Settings.Name, saved: saved, topology: saved.Topology, savedEndpoints: saved.Endpoints, phaseSince: time.Now(),
		plan: meshplan.New(), wakeDevice: make(chan struct{}, 1), wakeSync: make(chan struct{}, 1), siteWatchers: map[*func(mesh.Sites)]bool{},
	}
}

// Open returns the mesh address if the agent must listen there, and then keeps traffic for the
// mesh from taking other routes. It sends nothing.
func (m *Mesh) Open() (netip.Addr, error) {
	t := m.Topology()
	if m.listensInMesh = t.ListensInMesh(m.node); !m.listensInMesh {
		return netip.Addr{}, nil
	}
	self, _ := t.Peer(m.node)
	return mesh.Address(self.Pods), wireguard.Confine(m.config.Settings.Pods)
}

// NeedsInterface reports whether [Mesh.Connect] would create the interface, as after a boot.
func (m *Mesh) NeedsInterface() bool { return m.listensInMesh && !wireguard.Exists() }

// Connect brings the interface up if the agent listens in the mesh. All copies of a node (hosts with a
// clone of its data directory) have the same key, so the handshakes of one divert the traffic of any
// other.
func (m *Mesh) Connect(ctx context.Context) error {
	if !m.listensInMesh {
		return nil
	}
	if o := m.config.Settings; m.NeedsInterface() {
		// The node tree maintains these rules, but it starts only once other nodes can be reached.
		if _, err := firewall.New(0).Admit(ctx, netproxy.Passage{Pods: o.Pods, Pods6: o.Network.Pods6, DNS: o.Services.DNS(), Mesh: uint16(o.Port)}); err != nil {
			m.config.Log.Warn("cannot add allow rules for the WireGuard mesh to the host's firewalls", "error", err)
		}
	}
	r := &deviceRunner{Mesh: m}
	defer r.close()
	_, err := r.step(ctx, time.Now())
	return err
}

// Disconnect removes the interface, which leaves the node's key to another copy. [Mesh.Service]
// must not be running.
func (m *Mesh) Disconnect() error {
	if !m.listensInMesh && !m.Topology().Active() {
		return nil
	}
	o := m.config.Settings
	if _, ranHere, err := o.Dirs().Read(); err == nil && !ranHere {
		return wireguard.Remove(o.RunDir) // no pods need the routes, and a purge would not look for them
	}
	return wireguard.Disconnect(o.RunDir)
}

// Topology returns the latest known topology. The caller must not modify it.
func (m *Mesh) Topology() mesh.Topology {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.topology
}

// adoptTopology takes a newer topology, or any if force is set. It ignores one from before the mesh or this
// node existed, and one after this node was deleted: neither can turn the encryption off.
func (m *Mesh) adoptTopology(t mesh.Topology, force bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, member := t.Peer(m.node)
	excludesNode := t.Active() && !member
	stale := t.Version.Before(m.topology.Version) && !force
	if t.Phase == "" || excludesNode || stale {
		return
	}
	if t.Phase != m.topology.Phase && (t.Active() || m.topology.Active()) {
		m.config.Log.Info("the WireGuard mesh has a new phase", "phase", t.Phase)
		m.phaseSince = time.Now()
	}
	t.Strict = t.Strict || m.topology.Strict // an older server omits the field
	m.topology = t.WithKeysOf(m.topology)
	m.updatePlan()
	m.updateSites()
	wake(m.wakeDevice)
	wake(m.wakeSync)
}

// updatePlan passes the topology and the node's own announcement to the plan. The caller holds mu.
func (m *Mesh) updatePlan() {
	if self, ok := m.topology.Peer(m.node); ok && m.announcement.PublicKey != (mesh.Key{}) {
		self.Announcement = m.announcement
		m.plan.Mapping = clusternet.Mapping{Pods4: m.config.Settings.Pods, Pods6: m.config.Settings.Network.Pods6}
		m.plan.Update(time.Now(), self, m.topology.Peers, m.savedEndpoints)
	}
}

func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Announcement returns this node's public key, endpoints and MTU, from its settings and the host's
// interfaces. It implements [join.NodeMesh].
func (m *Mesh) Announcement() (a mesh.Announcement, err error) {
	opts, addresses := m.config.Settings, m.config.Addresses()
	a = mesh.Announcement{PublicKey: wireguard.PublicKey(m.config.PrivateKey), Port: uint16(opts.WireGuard.Port), Endpoints: config.List(opts.WireGuard.Endpoints)}
	if addresses.Public.IsValid() {
		a.Endpoints, a.API = append(a.Endpoints, addresses.Public.String()), []netip.AddrPort{opts.WithPort(addresses.Public)}
	}
	a.API, a.Endpoints = append(a.API, opts.WithPort(addresses.Own)), append(a.Endpoints, config.List(opts.Node.ExternalIPs)...)
	a.Endpoints = a.Endpoints[:min(len(a.Endpoints), mesh.MaxAddresses)]
	a.Networks, a.MTU, err = wireguard.Underlay(addresses.Own)
	a.MTU = min(a.MTU, opts.WireGuard.MTU)
	return a, err
}

// announcementToPublish returns the announcement for the Node; false until the interface works.
func (m *Mesh) announcementToPublish() (mesh.Announcement, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.announcement
	a.Nearby = m.plan.Nearby()
	if m.topology.Phase == troupev1.MeshPreparing {
		working := 0
		for _, p := range m.plan.Paths(time.Now()) {
			if p.Works() {
				working++
			}
		}
		a.Connected = working == len(m.topology.Peers)-1
	}
	return a, a.PublicKey != mesh.Key{} && m.deviceErr == nil
}

// Hint adds an address at which a server may be.
func (m *Mesh) Hint(addr netip.Addr) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.plan.Hint(addr)
}

// Found records an address at which a node has responded with its certificate.
func (m *Mesh) Found(node string, addr netip.Addr) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, isPeer := m.topology.Peer(node); isPeer && !m.config.Settings.Pods.Contains(addr) {
		m.plan.Found(node, addr)
	}
}

func (m *Mesh) deviceConfig() wireguard.Config {
	o := m.config.Settings
	return wireguard.Config{
		PrivateKey: m.config.PrivateKey, Port: uint16(o.WireGuard.Port), RunDir: o.RunDir,
		Program: func() (string, error) { return settings.Program("troupe-wireguard") },
	}
}
