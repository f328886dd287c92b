package local

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/discovery"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/removed"
	"github.com/troupe-sh/troupe/internal/build"
)

// cluster is this machine's part in a group of machines. An agent that runs
// alone has none.
type cluster struct {
	process        *process
	store          *pki.Store
	address        netip.Addr // for other nodes
	public         netip.Addr // for clients outside a NAT; invalid without one
	seeds          *discovery.Seeds
	discovery      *discovery.Provider
	listener       *listener.Listener
	members        *membership.Membership
	raft           *raftlog.Journal // of a server
	journal        raftlog.Options  // of a server, as its data directory determines them
	remote         *feed.Remote     // of a machine that is none
	feeds          *feed.Server
	service        *join.Server
	removedServers *removed.Servers
	serverNodes    serverNodes
	identity       *identity.File
	hints          sync.Map // by machine ID: the TLS address that a server has reported last

	begun atomic.Bool             // raft or remote is there; others may ask before
	keeps atomic.Pointer[keeping] // who led last

	mu               sync.Mutex
	conns            map[string]*grpc.ClientConn // to servers, by address
	connsCertificate *x509.Certificate           // this node's certificate when conns were opened
}

const maxMembers = 8000 // connections from other machines and clients

// enter gives the agent its part in the cluster: trust, the port for others, and
// who they are. What a machine is told of by its cluster goes before its flags.
func (p *process) enter(ctx context.Context) (err error) {
	o := p.settings
	c := &cluster{process: p, conns: map[string]*grpc.ClientConn{}}
	addresses, err := findAddresses(ctx, o)
	if err != nil {
		return err
	}
	c.address, c.public = addresses.own, addresses.public
	c.seeds = discovery.OpenSeeds(filepath.Join(o.DataDir, seedsFile), p.log)
	if err := addresses.checkNAT(slices.Contains(c.seeds.Addresses(), o.withPort(c.public).String())); err != nil {
		return err
	}
	if err := c.openStore(ctx); err != nil {
		return err
	}
	p.cluster = c
	if err := c.trust(ctx); err != nil {
		return err
	}
	if o.Name != c.store.Identity().Node {
		return fmt.Errorf("--name %s: this host is node %s of cluster %s; start it with that name, or remove it from the cluster first", o.Name, c.store.Identity().Node, c.store.Cluster().Name)
	}
	if o.Cluster != "" && o.Cluster != c.store.Cluster().Name {
		return fmt.Errorf("--cluster %s: %s belongs to cluster %s; use that name, or another --data-dir", o.Cluster, o.DataDir, c.store.Cluster().Name)
	}
	d, err := readDataDir(o.Dirs(), p.log)
	if err != nil {
		return err
	}
	c.removedServers, c.identity = d.servers, d.identity
	c.store.Refuse(c.removedServers.Refuse)
	if err := c.claimIdentity(ctx, d); err != nil {
		return err
	}
	if c.server() {
		c.journal = d.journalOptions()
		c.findPeers(ctx, d, &c.journal)
	}
	o.Pods, o.Services.Prefix, o.ClusterDomain = c.store.Cluster().Pods, c.store.Cluster().Services, c.store.Cluster().Domain
	listen := listener.Config{Listen: c.at(o.Port), Store: c.store, Peer: c.peer, Limit: maxMembers, Clients: &p.requests, Log: p.log}
	if !c.server() {
		listen.Servers = c.serverAddresses
	}
	if c.listener, err = listener.Listen(listen); err != nil {
		return err
	}
	if c.discovery, err = c.newDiscovery(); err != nil {
		return err
	}
	c.members, err = membership.Start(p.system, membership.Config{
		Name: c.store.Cluster().Name, Listen: c.at(o.Port + 1), Provider: c.discovery, Gate: actors.GatePath, Leader: c.leader, Log: p.log,
		Server: c.store.MachineListener(nil, "h2"),
		Client: c.toMember,
		Who:    c.known,
		Admit:  c.admitMember,
		Lost:   c.lost,
	})
	return err
}

func (c *cluster) at(port int) string {
	return net.JoinHostPort(c.address.String(), strconv.Itoa(port))
}

// server tells whether this machine has the server role.
func (c *cluster) server() bool { return c.store.Identity().Server }

func (c *cluster) self() membership.Member {
	m := membership.Member{
		Node: c.process.settings.Name, Machine: c.store.Machine(), Cluster: c.store.Identity().Cluster,
		TLS: c.at(c.process.settings.Port), Version: build.Version(),
	}
	if c.server() {
		m.Roles = []string{membership.Server}
	}
	return m
}

// begin starts what speaks with other machines. The replica need not show
// anything yet.
func (c *cluster) begin(ctx context.Context) error {
	p := c.process
	hub := p.hub()
	if err := c.checkConsulDropped(); err != nil {
		return err
	}
	c.begun.Store(true)
	go c.removedServers.Follow(ctx, hub)
	go c.discovery.Follow(ctx, hub)
	if err := p.agent.StartBetween(actors.BetweenDeps{Gate: c.members.Gate, Servers: c.members.Servers}); err != nil {
		return err
	}
	if c.raft != nil {
		c.raft.WatchLeader(c.led())
		go c.watchJournal(ctx)
	}
	go c.followIdentity(ctx)
	go c.renewer().Run(ctx)
	return nil
}

func (c *cluster) renewer() join.Renewer {
	return join.Renewer{Store: c.store, Address: c.address, Servers: c.serverAddresses, API: c.process.apiAddress, Log: c.process.log}
}

// annotations are what this machine's Node object says beside its status: where
// it is, which may be elsewhere than when it joined.
func (c *cluster) annotations() map[string]string {
	all := map[string]string{api.AddressAnnotation: c.at(c.process.settings.Port)}
	if own := c.identity.State().Own; own.Generation > 0 {
		all[api.AddressClaimAnnotation] = own.String()
	}
	if c.raft != nil {
		all[api.JournalAnnotation] = c.raft.ID()
		c.annotatePublicAddress(all)
	}
	return all
}

// close ends what stands between this machine and others, after the trees and
// before the journal.
func (c *cluster) close() error {
	if c.feeds != nil {
		c.feeds.Close()
	}
	var errs []error
	if c.remote != nil {
		c.remote.Close()
	}
	if c.members != nil {
		errs = append(errs, c.members.Leave())
	}
	c.mu.Lock()
	for _, conn := range c.conns {
		errs = append(errs, conn.Close())
	}
	c.mu.Unlock()
	return errors.Join(errs...)
}
