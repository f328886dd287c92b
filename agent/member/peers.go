package member

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"time"

	"google.golang.org/grpc"
	grpccredentials "google.golang.org/grpc/credentials"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/agentapi"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/layers"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	dialTimeout  = 2 * time.Second
	usageTimeout = 3 * time.Second  // for one node's response
	drainTimeout = 10 * time.Minute // for the calls on a connection that was replaced
)

// serverAddresses are the TLS addresses at which to look for a server, the most promising first.
func (c *Cluster) serverAddresses() []string { return c.discovery.Servers() }

var errSingleNode = errors.New("this is a single-node cluster, which has no other nodes")

// addressOf returns a node's TLS address. c can be nil.
func (c *Cluster) addressOf(node string) (string, error) {
	if c == nil {
		return "", errSingleNode
	}
	if n := journal.GetOrSkip[*corev1.Node](c.Hub(), "", node); n != nil {
		if at := c.discovery.Locate(n); at != "" {
			return at, nil
		}
	}
	if m, _ := c.members.Roster().Named(node); m.TLS != "" { // the replica can be behind the directory
		return m.TLS, nil
	}
	return "", fmt.Errorf("the address of node %s is unknown", node)
}

// nodeAt returns the member that has a TLS address, or "". After a move it can lag behind addressOf.
func (c *Cluster) nodeAt(address string) string {
	m, _ := c.members.Roster().Serving(address)
	return m.Node
}

// memberTLSConfig returns the TLS configuration for connections to m.
func (c *Cluster) memberTLSConfig(m membership.Member) *tls.Config {
	return c.store.ToNode(m.Node, "h2")
}

// connection returns a shared connection to a server. After this node's certificate is renewed
// it opens a new one, because a server authenticates each call with the handshake's certificate.
func (c *Cluster) connection(address string) (*grpc.ClientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if own := c.store.Certificate(); own != c.connsCertificate {
		for _, conn := range c.conns {
			time.AfterFunc(drainTimeout, func() { conn.Close() })
		}
		clear(c.conns)
		c.connsCertificate = own
	}
	if conn := c.conns[address]; conn != nil {
		return conn, nil
	}
	conn, err := c.dial(address)
	if err == nil {
		c.conns[address] = conn
	}
	return conn, err
}

// Histories returns clients for the change histories of the other servers, by node.
func (c *Cluster) Histories() map[string]messages.HistoryClient {
	all := map[string]messages.HistoryClient{}
	for _, m := range c.members.Roster().Servers() {
		if m.TLS == "" || m.Node == c.settings.Name {
			continue
		}
		if conn, err := c.connection(m.TLS); err == nil {
			all[m.Node] = messages.NewHistoryClient(conn)
		}
	}
	return all
}

func (c *Cluster) dial(address string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	options = append(options, grpc.WithTransportCredentials(grpccredentials.NewTLS(c.store.ToServer("h2"))), grpc.WithNoProxy())
	return grpc.NewClient("passthrough:///"+address, append(feed.DialOptions(), options...)...)
}

// dialFeed implements [feed.RemoteConfig.DialWrapped].
func (c *Cluster) dialFeed(address string, wrap func(net.Conn) net.Conn) (*grpc.ClientConn, error) {
	return c.dial(address, grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		return wrap(conn), nil
	}))
}

// leaderClient returns a client for the leader.
func (c *Cluster) leaderClient() (messages.MembersClient, error) {
	leader := c.Leader()
	if leader == "" {
		return nil, errors.New("no leader is known")
	}
	address, err := c.addressOf(leader)
	if err != nil {
		return nil, err
	}
	conn, err := c.connection(address)
	if err != nil {
		return nil, err
	}
	return messages.NewMembersClient(conn), nil
}

// Connect returns a new gRPC connection to another node, which the caller must close. c can be nil.
func (c *Cluster) Connect(node string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	address, err := c.addressOf(node)
	if err != nil {
		return nil, err
	}
	return grpc.NewClient("passthrough:///"+address, append(options, grpc.WithNoProxy(), grpc.WithTransportCredentials(grpccredentials.NewTLS(listener.ToMachine(c.store, node, "h2"))))...)
}

// Transport returns a transport that sends all requests to a node. It is meant for one transfer,
// because it keeps the node's present address. c can be nil.
func (c *Cluster) Transport(node string) (*http.Transport, error) {
	address, err := c.addressOf(node)
	if err != nil {
		return nil, err
	}
	dial := listener.Transport(c.store, c.nodeAt, false).DialTLSContext
	return &http.Transport{MaxIdleConnsPerHost: 16, IdleConnTimeout: time.Minute, DialTLSContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return dial(listener.Want(ctx, node), network, address)
	}}, nil
}

// AnyServer returns a transport to the first server that accepts a connection.
func (c *Cluster) AnyServer() http.RoundTripper {
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: dialTimeout}, Config: c.store.ToServer("http/1.1")}
	return &http.Transport{
		DialTLSContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			failed := errors.New("no server of the cluster is known")
			for _, address := range c.serverAddresses() {
				conn, err := dialer.DialContext(ctx, network, address)
				if err == nil {
					return conn, nil
				}
				failed = err
			}
			return nil, failed
		},
		DisableKeepAlives: true, // a reused connection could outlive its certificates
	}
}

// Usage returns another node's resource usage.
func (c *Cluster) Usage(ctx context.Context, node string) (*pod.Usage, error) {
	conn, err := c.Connect(node)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	m, err := messages.NewAgentClient(conn).GetUsage(ctx, &messages.GetUsage{})
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", node, err)
	}
	return agentapi.DecodeUsage(m), nil
}

// Servers returns a transport to each other server. c can be nil.
func (c *Cluster) Servers() layers.Nodes {
	return c.otherNodes(math.MaxInt, func(m membership.Member) bool { return m.Is(membership.Server) })
}

// Workers returns a transport to each other worker node. c can be nil.
func (c *Cluster) Workers() layers.Nodes {
	return c.otherNodes(math.MaxInt, func(m membership.Member) bool { return !m.Is(membership.Server) })
}

// ImagePeers returns a random sample of the nodes, which a pull asks for layers. c can be nil.
func (c *Cluster) ImagePeers() map[string]http.RoundTripper {
	return c.otherNodes(8, func(membership.Member) bool { return true })
}

func (c *Cluster) otherNodes(limit int, selected func(membership.Member) bool) layers.Nodes {
	found := layers.Nodes{}
	if c == nil {
		return found
	}
	all := c.members.Members()
	for _, i := range rand.Perm(len(all)) {
		if m := all[i]; m.Node != c.settings.Name && selected(m) && len(found) < limit {
			if transport, err := c.Transport(m.Node); err == nil {
				found[m.Node] = transport
			}
		}
	}
	return found
}

// Clocks reads the clocks of other nodes for the actor node/clock.
type Clocks struct{ Cluster *Cluster }

// Nodes returns all other nodes on a server node, and the servers on a worker node.
func (k Clocks) Nodes() (names []string) {
	c := k.Cluster
	if c == nil {
		return nil
	}
	for _, r := range c.Hub().List("nodes", "") {
		if r.Key.Name != c.settings.Name && (c.IsServer() || r.Mentions(api.JournalAnnotation)) {
			names = append(names, r.Key.Name)
		}
	}
	return names
}

// Offset returns how far a node's clock is ahead of this node's.
func (k Clocks) Offset(ctx context.Context, node string) (time.Duration, error) {
	address, err := k.Cluster.addressOf(node)
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return listener.ClockOffset(ctx, k.Cluster.store, node, address, time.Now)
}
