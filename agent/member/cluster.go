// Package member makes a node a member of a multi-node cluster. It joins or creates the cluster,
// guards the node's identity, discovers and authenticates the other nodes, and connects to them.
package member

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/nodemesh"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/discovery"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/removed"
	"github.com/troupe-sh/troupe/internal/build"
)

const (
	maxConnections = 8000 // from other nodes and from clients
	// QuorumTimeout is how long a server waits for the others before it uses its last known state.
	QuorumTimeout = 5 * time.Second
)

// Config is what [Open] needs.
type Config struct {
	Settings *settings.Settings // Open replaces the ranges and the domain with the cluster's
	System   *actor.ActorSystem
	Clients  *listener.Clients                        // tracks the connections
	Start    func(...lifecycle.Service) (stop func()) // adds services to the host tree
	Exit     lifecycle.Exit
	Log      *slog.Logger
}

// Cluster is this node's connection to its cluster. It is nil on a single node. After [Open], call
// [Cluster.OpenJournal] or [Cluster.OpenFeed], then [Cluster.Start], then [Cluster.Serve].
type Cluster struct {
	settings      *settings.Settings
	system        *actor.ActorSystem
	startServices func(...lifecycle.Service) (stop func())
	exit          lifecycle.Exit
	log           *slog.Logger

	store          *pki.Store       // this node's key and certificates
	sealer         *seal.Sealer     // encrypts Secrets at rest; nil on a worker node
	address        netip.Addr       // the host's own
	meshAddress    netip.Addr       // invalid unless the agent listens in the WireGuard mesh
	public         netip.Addr       // for clients outside a NAT; invalid without one
	seeds          *discovery.Seeds // the saved addresses of the servers
	discovery      *discovery.Provider
	consulProvider *consul.Provider // nil without Consul
	listener       *listener.Listener
	mesh           *nodemesh.Mesh
	stopMesh       func() // nil unless the mesh's service is running
	members        *membership.Membership
	removedServers *removed.Servers
	identity       *identity.File  // which host holds each node's identity; see claims.go
	journalOptions raftlog.Options // of a server, as its data directory determines them
	requiredAtJoin []string

	// Callbacks that can run before Serve read these three only if started is set.
	raft       *raftlog.Journal // nil on a worker node
	workerFeed *feed.Remote     // a worker node's watch stream from a server; nil on a server
	agent      *agent.Agent
	started    atomic.Bool

	joinServer *join.Server // nil on a worker node
	http       *http.Server
	serving    chan struct{} // closed once http is set

	hub           atomic.Pointer[journal.Hub] // the local replica of the cluster state
	lastLeader    atomic.Pointer[cachedLeader]
	addressHints  sync.Map // by machine ID: the TLS address that a server has reported last
	serverNodes   serverNodes
	removal       removal
	rejoinRefusal error // why the join token has not brought this node back

	mu               sync.Mutex
	conns            map[string]*grpc.ClientConn // to servers, by address
	connsCertificate *x509.Certificate           // this node's certificate when conns were opened
}

// Open joins, creates or resumes the cluster, and opens the ports for other nodes. It returns nil
// if the settings and the data directory are those of a single node.
func Open(ctx context.Context, config Config) (*Cluster, error) {
	s := config.Settings
	if !datadir.MultiNode(s) {
		return nil, nil
	}
	c := &Cluster{
		settings: s, system: config.System, startServices: config.Start, exit: config.Exit, log: config.Log,
		conns: map[string]*grpc.ClientConn{}, serving: make(chan struct{}), removal: newRemoval(),
	}
	c.clearReplica()
	if err := c.open(ctx, config); err != nil {
		if s.Join != "" && s.Cluster == "" && !datadir.HasJoined(s.DataDir) {
			err = lifecycle.RefusedError{Err: err} // systemd would restart it without the token, as a single node
		}
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// open obtains the node's address and certificate, verifies that no clone of the node is running, and only
// then opens the ports for other nodes.
func (c *Cluster) open(ctx context.Context, config Config) error {
	nodeSettings := c.settings
	c.seeds = discovery.OpenSeeds(filepath.Join(nodeSettings.DataDir, datadir.SeedsFile), c.log)
	saved := nodemesh.Load(filepath.Join(nodeSettings.DataDir, datadir.MeshFile), c.log)
	if err := c.selectAddress(ctx, saved); err != nil {
		return err
	}
	if err := c.openStore(ctx); err != nil {
		return err
	}
	rejoined, err := c.rejoinIfLockedOut(ctx)
	if err != nil {
		return err
	}
	if rejoined {
		saved = nodemesh.Load(filepath.Join(nodeSettings.DataDir, datadir.MeshFile), c.log)
	}
	if err := c.newMesh(saved); err != nil {
		return err
	}
	joinedBefore := c.store.Joined() && !rejoined
	if !rejoined {
		if err := c.ensureCertificate(ctx); err != nil {
			return err
		}
	}
	if err := c.checkNodeName(); err != nil {
		return err
	}
	if nodeSettings.Cluster != "" && nodeSettings.Cluster != c.store.Cluster().Name {
		return fmt.Errorf("--cluster %s: %s belongs to cluster %s; use that name, or another --data-dir", nodeSettings.Cluster, nodeSettings.DataDir, c.store.Cluster().Name)
	}
	d, err := datadir.Read(nodeSettings.Dirs(), c.log)
	if err != nil {
		return err
	}
	c.removedServers, c.identity = d.Servers, d.Identity
	c.store.Refuse(c.removedServers.Refuse)
	nodeSettings.Pods, nodeSettings.Services.Prefix, nodeSettings.ClusterDomain = c.store.Cluster().Pods, c.store.Cluster().Services, c.store.Cluster().Domain
	// The two flags mean a multi-node cluster, and no existing pod sandboxes to consider.
	if err := nodeSettings.ResumeNetwork(c.store.Cluster().Network, true, false); err != nil {
		return err
	}
	if c.meshAddress, err = c.mesh.Open(); err != nil {
		return err
	}
	if err := c.claimIdentity(ctx, d, c.describeStart(saved), joinedBefore); err != nil {
		return err
	}
	if err := c.connectMesh(ctx); err != nil {
		return err
	}
	if c.IsServer() {
		c.journalOptions = d.JournalOptions()
		c.findPeers(ctx, d, &c.journalOptions)
	}
	listen := listener.Config{Listen: c.listenAddress(nodeSettings.Port), Store: c.store, Peer: c.authorizeRaftPeer, Limit: maxConnections, Clients: config.Clients, Log: c.log}
	if !c.IsServer() {
		listen.Servers = c.serverAddresses
	}
	if c.listener, err = listener.Listen(listen); err != nil {
		return err
	}
	if c.discovery, err = c.newDiscovery(); err != nil {
		return err
	}
	c.members, err = membership.Start(c.system, membership.Config{
		Name: c.store.Cluster().Name, Listen: c.listenAddress(nodeSettings.Port + 1), Provider: c.discovery, Gate: actors.GatePath, Leader: c.Leader, Log: c.log,
		Server: c.store.MachineListener(nil, "h2"),
		Client: c.memberTLSConfig,
		Who:    c.authenticateLink,
		Admit:  c.admitMember,
		Claim:  c.identity.State().Own.String(),
		Lost:   c.failRequestsTo,
	})
	return err
}

// checkNodeName fails unless --name is the name in the node's certificate.
func (c *Cluster) checkNodeName() error {
	if name := c.store.Identity().Node; c.settings.Name != name {
		return fmt.Errorf("--name %s: this host is node %s of cluster %s; start it with that name, or remove it from the cluster first", c.settings.Name, name, c.store.Cluster().Name)
	}
	return nil
}

// listenAddress returns a port at the address at which other nodes reach this one.
func (c *Cluster) listenAddress(port int) string {
	return net.JoinHostPort(cmp.Or(c.meshAddress, c.address).String(), strconv.Itoa(port))
}

// IsServer reports whether this node has the server role.
func (c *Cluster) IsServer() bool { return c.store.Identity().Server }

// IsWorker reports whether this is a worker node. c can be nil.
func (c *Cluster) IsWorker() bool { return c != nil && !c.IsServer() }

// Name returns the cluster's name, or "" on a single node.
func (c *Cluster) Name() string {
	if c == nil {
		return ""
	}
	return c.store.Cluster().Name
}

// Address returns the host's own address. Without a mesh, other nodes reach this one there.
func (c *Cluster) Address() netip.Addr { return c.address }

// MeshAddress returns the address at which other nodes reach this one through WireGuard. It is
// invalid if they use the host's own address. c can be nil.
func (c *Cluster) MeshAddress() netip.Addr {
	if c == nil {
		return netip.Addr{}
	}
	return c.meshAddress
}

// Hub returns the local replica. It is empty until the replica is opened, and on a removed node.
func (c *Cluster) Hub() *journal.Hub { return c.hub.Load() }

func (c *Cluster) clearReplica() { c.hub.Store(journal.NewHub(journal.NewState(api.Decode))) }

func (c *Cluster) self() membership.Member {
	m := membership.Member{
		Node: c.settings.Name, Machine: c.store.Machine(), Cluster: c.store.Identity().Cluster,
		TLS: c.tlsAddress(), Version: build.Version(),
	}
	if c.IsServer() {
		if m.Roles = []string{membership.Server}; c.meshAddress.IsValid() {
			m.Outside = c.JoinAddress().String()
		}
	}
	return m
}

// Start starts the cluster tree, and returns the services that follow the other nodes. The replica
// need not have caught up.
func (c *Cluster) Start(a *agent.Agent) ([]lifecycle.Service, error) {
	if err := c.removeConsulCache(); err != nil {
		return nil, err
	}
	c.reportConsulHealth(a)
	c.agent = a
	c.started.Store(true)
	if err := a.StartBetween(actors.ClusterDeps{Gate: c.members.Gate, Servers: c.members.Servers}); err != nil {
		return nil, err
	}
	hub := c.Hub()
	all := []lifecycle.Service{
		{Name: "server-list", Purpose: "records the current and the removed servers", Run: lifecycle.Loop(func(ctx context.Context) { c.removedServers.Follow(ctx, hub) })},
		{Name: "discovery", Purpose: "finds the other nodes through their Node objects", Run: lifecycle.Loop(func(ctx context.Context) { c.discovery.Follow(ctx, hub) })},
		{Name: "identity", Purpose: "reconnects to servers that have moved, and detects a copy of this node", Run: lifecycle.Loop(c.followIdentity)},
		{Name: "removal", Purpose: "detects that this node was removed from the cluster", Run: lifecycle.Loop(c.watchForRemoval)},
	}
	all = append(all, c.mesh.Follow(c.meshDeps(a))...)
	if c.raft == nil {
		return all, nil
	}
	c.raft.WatchLeader(c.onLeaderChange())
	return append(all, lifecycle.Service{Name: "journal-health", Purpose: "restarts the agent to rebuild a diverged journal", Run: lifecycle.Loop(c.watchJournal)}), nil
}

// Renewer returns the parameters for renewing this node's certificate.
func (c *Cluster) Renewer() join.Renewer {
	return join.Renewer{Store: c.store, Address: c.address, Servers: c.serverAddresses}
}

// Annotations returns the annotations of this node's Node: its current addresses and its Raft ID.
func (c *Cluster) Annotations() map[string]string {
	all := map[string]string{api.AddressAnnotation: c.tlsAddress()}
	if own := c.identity.State().Own; own.Generation > 0 {
		all[api.AddressClaimAnnotation] = own.String()
	}
	if c.raft != nil {
		all[api.JournalAnnotation] = c.raft.ID()
		c.annotatePublicAddress(all)
	}
	return all
}

// annotatePublicAddress adds this server's public address, or clears the one that it had.
func (c *Cluster) annotatePublicAddress(annotations map[string]string) {
	o := c.settings
	if c.public.IsValid() {
		annotations[discovery.PublicAddressAnnotation] = o.WithPort(c.public).String()
		return
	}
	if node := journal.GetOrSkip[*corev1.Node](c.Hub(), "", o.Name); node != nil && node.Annotations[discovery.PublicAddressAnnotation] != "" {
		annotations[discovery.PublicAddressAnnotation] = ""
	}
}

// Close closes all connections to other nodes. c can be nil.
func (c *Cluster) Close() (err error) {
	if c == nil {
		return nil
	}
	if c.members != nil {
		err = c.members.Leave()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.conns {
		err = errors.Join(err, conn.Close())
	}
	if c.listener != nil {
		err = errors.Join(err, c.listener.Close())
	}
	if c.stopMesh != nil {
		c.stopMesh()
	}
	return err
}
