package hollow

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/between/link"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/discovery"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/cluster/pki"
	dnsfake "github.com/troupe-sh/troupe/dns/fake"
	netfake "github.com/troupe-sh/troupe/netproxy/fake"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
	dirfake "github.com/troupe-sh/troupe/runtime/poddir/fake"
	volumefake "github.com/troupe-sh/troupe/runtime/volume/fake"
)

// port is the TLS port in a hollow node's address. Nothing listens there, so logs, exec and
// resource metrics do not work. Actor messages use the next port.
const port = 7443

// node is one hollow node. It is assembled like a worker node in agent/daemon, and runs
// until the process exits.
type node struct {
	name    string
	address netip.AddrPort
	dir     string
	version string
	log     *slog.Logger

	store  *pki.Store
	seeds  *discovery.Seeds
	remote *feed.Remote
	lease  lease
	table  table
}

// join exchanges a token for the node's certificate.
func (n *node) join(ctx context.Context, text string) error {
	token, err := pki.ParseToken(text)
	if err != nil {
		return err
	}
	if n.store, err = pki.Open(filepath.Join(n.dir, "pki"), nil); err != nil {
		return err
	}
	n.seeds = discovery.OpenSeeds(filepath.Join(n.dir, "seeds.json"), n.log)
	if err := n.seeds.Add(token.Servers()); err != nil {
		return err
	}
	return join.Join(ctx, join.Options{
		Store: n.store, Token: text, Servers: token.Servers(), Node: n.name, Address: n.address, Version: n.version,
		Labels: map[string]string{Label: "true"},
	})
}

// start opens the feed and starts the cluster and node trees, whose goroutines crew supplies.
func (n *node) start(ctx context.Context, crew *mailbox.Crew) (err error) {
	cluster, system := n.store.Cluster(), supervise.NewSystem(n.log)
	provider := discovery.New(discovery.Config{
		Self:  membership.Member{Node: n.name, Machine: n.store.Machine(), Cluster: n.store.Identity().Cluster, TLS: n.address.String()},
		Seeds: n.seeds, Log: n.log,
	})
	n.remote, err = feed.Open(feed.RemoteConfig{
		Log: n.log, Node: n.name, Cluster: n.store.Identity().Cluster, Dir: filepath.Join(n.dir, "feed"),
		Servers: provider.Servers, Dial: n.dial, Decode: api.Decode,
	})
	if err != nil {
		return err
	}
	var members *membership.Membership
	leader := func() string {
		m, _ := members.Roster().Serving(n.remote.Status().Leader)
		return m.Node
	}
	members, err = membership.Start(system, membership.Config{
		Name: cluster.Name, Listen: netip.AddrPortFrom(n.address.Addr(), port+1).String(), Provider: provider, Gate: actors.GatePath, Leader: leader, Log: n.log,
		Server: n.store.MachineListener(nil, "h2"), Client: n.toMember, Who: n.store.Who,
		Lost: func(node string) { system.Root.Send(system.NewLocalPID(actors.LinkPath), link.Lost{Node: node}) },
	})
	if err != nil {
		return err
	}
	go provider.Follow(context.WithoutCancel(ctx), n.remote.Hub())
	network := actors.Network{Pods: cluster.Pods, Services: api.ServiceRange{Prefix: cluster.Services}, Domain: cluster.Domain}
	a := agent.New(agent.Config{
		Features: agent.Features{{Gates: features.All()}},
		Shared:   actors.Shared{System: system, Node: n.name, Kernel: crew.Kernel(), Log: n.log, Network: network},
		Replica:  n.remote.Hub, Leader: leader, Trees: supervise.Options{Dispatcher: crew},
		Fell: func(tree string, err error) { panic(fmt.Errorf("node %s: tree %s failed: %w", n.name, tree, err)) },
	})
	if err := a.StartBetween(actors.ClusterDeps{Gate: members.Gate, Servers: members.Servers}); err != nil {
		return err
	}
	select {
	case <-n.remote.Settled():
	case <-ctx.Done():
		return fmt.Errorf("wait for the feed: %w", ctx.Err())
	}
	return a.StartMachine(n.machineDeps(network))
}

func (n *node) toMember(m membership.Member) *tls.Config { return n.store.ToNode(m.Node, "h2") }

// dial connects from the node's own address, because a server limits the connections per address.
func (n *node) dial(address string) (*grpc.ClientConn, error) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: n.address.Addr().AsSlice()}}
	return grpc.NewClient("passthrough:///"+address, append(feed.DialOptions(),
		grpc.WithTransportCredentials(credentials.NewTLS(n.store.ToServer("h2"))), grpc.WithStreamInterceptor(withoutSiblings(n.name)),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return dialer.DialContext(ctx, "tcp", address)
		}))...)
}

// machineDeps puts a fake in the place of everything that touches the host.
func (n *node) machineDeps(network actors.Network) actors.NodeDeps {
	addr, desired := n.address.Addr(), feed.OfMember(n.remote.Hub(), n.name)
	host := newHost(addr)
	_, allocatable := host.facts.Capacity()
	machine := pod.Machine{
		Name: n.name, Addrs: func() []netip.Addr { return []netip.Addr{addr} }, Memory: host.facts.Memory, Allocatable: allocatable, LogDir: "/logs",
		ClusterDomain: network.Domain, ClusterDNS: network.Services.DNS(), Services: desired.Services, Shared: desired.All,
	}
	runtime := fake.New(fake.Options{})
	runtime.AddImage(Image, fake.Behaviour{})
	n.table.Table = netfake.New()
	return actors.NodeDeps{
		Lease: &n.lease, Feed: desired, Runtime: runtime, Volumes: volumefake.New(machine), Probes: probes{}, Host: host,
		Disk: dirfake.New(time.Now, runtime.Message), Machine: machine, DNS: &dnsfake.Server{}, Table: &n.table, Filter: &netfake.Filter{},
		Routes:      netfake.NewRoutes(pathset.Link{Name: "eth0", MTU: 1500, Prefixes: []netip.Prefix{netip.PrefixFrom(addr, Addresses.Bits())}, Default: true}),
		Annotations: map[string]string{api.AddressAnnotation: n.address.String()}, Public: addr, Version: n.version,
	}
}
