// Package hollow runs many worker nodes in one process, to measure a large cluster on a small
// host. A hollow node joins with a token and has its own certificate, address and TLS
// connections. It runs the real feed client and the real cluster and node trees, so it sends
// heartbeats, reports its status and runs pods. The container runtime, the volumes and the
// kernel's tables are fakes.
//
// The process must run in a network namespace in which all of [Addresses] is local, and to
// which the servers have a route. Its parent controls it through net/rpc; see [Serve].
package hollow

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"net/rpc"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

const (
	// Label is a label of every hollow node, with the value "true".
	Label = "hollow"
	// Image is the only image that hollow nodes have.
	Image = "docker.io/library/hollow:1"

	namePrefix      = "hollow-"
	concurrentJoins = 2
	joinTimeout     = 2 * time.Minute
	joinRetry       = time.Second
)

// Addresses are those of the hollow nodes, from the range for benchmarks (RFC 2544).
var Addresses = netip.MustParsePrefix("198.18.0.0/16")

// Serve answers calls to the methods of a [Fleet] until conn is closed.
func Serve(conn io.ReadWriteCloser, log *slog.Logger) error {
	server := rpc.NewServer()
	if err := server.Register(&Fleet{log: log, crew: mailbox.NewCrew(), lastAddr: Addresses.Addr()}); err != nil {
		return err
	}
	server.ServeConn(conn)
	return nil
}

// Fleet is the hollow nodes of this process.
type Fleet struct {
	log  *slog.Logger
	crew *mailbox.Crew

	mu       sync.Mutex
	nodes    []*node
	lastAddr netip.Addr
}

// Growth is the argument of [Fleet.Grow].
type Growth struct {
	Nodes   int    // the size to reach
	Socket  string // of a server, which creates the join tokens
	Dir     string // for the nodes' keys and feed checkpoints
	Version string // that the nodes report
}

// Grow joins and starts nodes. They become Ready shortly afterwards.
func (f *Fleet) Grow(g Growth, _ *struct{}) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	conn, err := grpc.NewClient("unix://"+g.Socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	var added []*node
	joins, ctx := errgroup.WithContext(context.Background())
	joins.SetLimit(concurrentJoins)
	for i := len(f.nodes); i < g.Nodes; i++ {
		f.lastAddr = f.lastAddr.Next()
		name := fmt.Sprintf("%s%05d", namePrefix, i)
		n := &node{name: name, address: netip.AddrPortFrom(f.lastAddr, port), dir: filepath.Join(g.Dir, name), version: g.Version, log: f.log.With("node", name)}
		added = append(added, n)
		joins.Go(func() error {
			if err := f.add(ctx, n, messages.NewClusterClient(conn)); err != nil {
				return fmt.Errorf("node %s: %w", name, err)
			}
			return nil
		})
	}
	if err := joins.Wait(); err != nil {
		return err
	}
	f.nodes = append(f.nodes, added...)
	return nil
}

// add retries the join as an agent does, for example during an election.
func (f *Fleet) add(ctx context.Context, n *node, server messages.ClusterClient) error {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	for {
		created, err := server.CreateToken(ctx, &messages.CreateToken{Role: string(pki.RoleNode)})
		if err == nil {
			err = n.join(ctx, created.GetToken())
		}
		if err == nil {
			return n.start(ctx, f.crew)
		}
		n.log.Warn("cannot join the cluster yet; retrying", "error", err)
		select {
		case <-ctx.Done():
			return err
		case <-time.After(joinRetry):
		}
	}
}

// Reset starts a measurement: [Fleet.Observe] ignores all that began earlier.
func (f *Fleet) Reset(struct{}, *struct{}) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	for _, n := range f.nodes {
		n.lease.reset(now)
		n.table.reset(now)
	}
	return nil
}

// Observation is what one node has seen since [Fleet.Reset]. A zero time means "not yet".
type Observation struct {
	Lease time.Time // when a leader first responded to a heartbeat with a lease
	Rules time.Time // when the Service rules first changed
}

// Observe returns an Observation for each node.
func (f *Fleet) Observe(_ struct{}, all *[]Observation) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, n := range f.nodes {
		*all = append(*all, Observation{Lease: n.lease.stopped(), Rules: n.table.stopped()})
	}
	return nil
}
