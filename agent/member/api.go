package member

import (
	"context"
	"errors"
	"io"
	"net/http"
	"path/filepath"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/agent/credentials"
	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/agentapi"
	"github.com/troupe-sh/troupe/apiserver/members"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/cluster/rights"
	"github.com/troupe-sh/troupe/messages"
)

// ConfigureAPI adds authentication by the cluster's CA, and the relays to other nodes.
func (c *Cluster) ConfigureAPI(rest *apiserver.Config, rpc *agentapi.Deps) {
	rest.Identify, rest.MayGet = c.identify, c.mayGet
	const http1, http2 = false, true
	rest.Streams = &apiserver.Relay{
		Local: rest.Streams, Node: c.settings.Name, Address: c.addressOf, Transport: listener.Transport(c.store, c.nodeAt, http1), Log: c.log,
	}
	rpc.Relay = &agentapi.Relay{Address: c.addressOf, Transport: listener.Transport(c.store, c.nodeAt, http2), Connect: c.Connect}
	if !c.IsServer() { // only a server's unix socket grants an administrator's permissions
		rest.Local = rights.UserInfo(c.store.Identity())
	}
}

// PortServices accept the connections of other nodes and of clients, once [Cluster.Serve] has been
// called. Raft uses the same port, so the services must outlive the journal.
func (c *Cluster) PortServices() []lifecycle.Service {
	all := []lifecycle.Service{{Name: "api-cluster", Purpose: "accepts TLS connections from other nodes and from clients", Run: func(ctx context.Context) error {
		return c.runListener(ctx, c.listener)
	}}}
	// Clients use the host's address, and so do nodes that have not noticed a change of the mesh's phase.
	if other := c.otherAddress(); other.IsValid() {
		all = append(all, lifecycle.Service{Name: "api-cluster-also", Purpose: "accepts the same connections at " + other.String(), Run: func(ctx context.Context) error {
			l, err := c.listener.Also(other.String())
			if err != nil {
				return err
			}
			defer l.Close()
			return c.runListener(ctx, l)
		}})
	}
	return all
}

func (c *Cluster) runListener(ctx context.Context, l *listener.Listener) error {
	select {
	case <-c.serving:
		return l.Run(ctx, c.http)
	case <-ctx.Done():
		return nil
	}
}

// Serve supplies the server for the TLS port.
func (c *Cluster) Serve(s *http.Server) {
	s.Handler = c.serveIdentity(c.mesh.Serve(s.Handler, c.Sender))
	c.http = s
	close(c.serving)
}

// RegisterServer adds a server's gRPC services. The caller must close the feed server, which serves the
// worker nodes' watch streams.
func (c *Cluster) RegisterServer(r grpc.ServiceRegistrar, d members.Deps) (*join.Server, *feed.Server) {
	feeds := feed.NewServer(feed.ServerConfig{
		Log: c.log, Hub: c.Hub(), Open: c.sealer.Open,
		Leader: func() string {
			if c.raft.Stalled() && !c.agent.Leads() {
				return "" // which sends the workers to another server
			}
			at, _ := c.addressOf(c.Leader())
			return at
		},
		Caller: c.caller, Selectors: c.agent.Features.FeedSelectors(),
	})
	messages.RegisterFeedsServer(r, feeds)
	d.Cluster = c.store.Cluster().Name
	d.Servers = c.journalServers
	d.Leader, d.LeaderName = c.leaderClient, c.Leader
	d.Responding, d.Removed = c.raft.Responding, c.removal.isConfirmed
	messages.RegisterMembersServer(r, members.New(d))
	c.joinServer = credentials.JoinServer(c.agent, join.Config{
		Store: c.store, SealPath: filepath.Join(c.settings.DataDir, datadir.SealKey),
		Servers: func() (ids []string) {
			for _, s := range c.raft.Servers() {
				ids = append(ids, s.ID)
			}
			return ids
		},
		Voters:        c.voterIDs,
		Former:        c.removedServers.Journal, // looks up the Raft ID of a server whose Node was deleted
		Unseated:      c.hasLeftRaft,            // asks the other servers whether this one was removed from Raft
		TokenServers:  c.tokenServers,
		ClientServers: c.clientServers,
		Mesh:          c.mesh,
	})
	messages.RegisterClusterServer(r, c.joinServer)
	return c.joinServer, feeds
}

// RegisterWorker adds a worker node's gRPC services.
func (c *Cluster) RegisterWorker(r grpc.ServiceRegistrar) {
	messages.RegisterClusterServer(r, leaveForwarder{c: c})
	messages.RegisterMembersServer(r, workerMembers{c: c})
}

// leaveForwarder forwards "troupe leave" from a worker's unix socket to a server, as the node.
type leaveForwarder struct {
	messages.UnimplementedClusterServer
	c *Cluster
}

// Leave implements [messages.ClusterServer].
func (p leaveForwarder) Leave(m *messages.Leave, stream grpc.ServerStreamingServer[messages.Leaving]) error {
	ctx := stream.Context()
	// Only calls on the unix socket have no AuthInfo. A caller on the TLS port is refused, because
	// forwarding would let it act with this node's certificate.
	if from, ok := peer.FromContext(ctx); !ok || from.AuthInfo != nil {
		return status.Error(codes.PermissionDenied, "this node is not a server: send the request to a server")
	}
	lastErr := status.Error(codes.Unavailable, "no server of the cluster is known: try again")
	for _, address := range p.c.serverAddresses() {
		conn, err := p.c.connection(address)
		if err != nil {
			return err
		}
		steps, err := messages.NewClusterClient(conn).Leave(ctx, m)
		for err == nil {
			var step *messages.Leaving
			if step, err = steps.Recv(); err == nil {
				err = stream.Send(step)
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		lastErr = err
		if status.Code(err) != codes.Unavailable {
			break
		}
	}
	return lastErr
}

// registerFounder creates the Node of a cluster's first server. Other nodes get theirs by joining.
func (c *Cluster) registerFounder(ctx context.Context) error {
	if c == nil || c.joinServer == nil || !c.isFounder() {
		return nil
	}
	return c.joinServer.Enrol(ctx, c.settings.NewNode())
}
