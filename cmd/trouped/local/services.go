package local

import (
	"context"
	"errors"
	"io"
	"path/filepath"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/apiserver/members"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

// services are the gRPC services that a server has for other machines and for
// operators.
func (c *cluster) services(r grpc.ServiceRegistrar) {
	p := c.process
	c.feeds = feed.NewServer(feed.ServerConfig{
		Log: p.log, Hub: p.hub(), Open: p.sealer.Open,
		Leader: func() string {
			if c.raft.Stalled() && !p.agent.Leads() {
				return "" // which sends the workers to another server
			}
			at, _ := c.addressOf(c.leader())
			return at
		},
		Caller: c.caller,
	})
	messages.RegisterFeedsServer(r, c.feeds)
	d := p.members()
	d.Cluster, d.Servers, d.Leader, d.LeaderName = c.store.Cluster().Name, c.journalServers, c.toLeader, c.leader
	d.Responding = c.raft.Responding
	messages.RegisterMembersServer(r, members.New(d))
	c.service = p.joinServer(join.Config{
		Store: c.store, SealPath: filepath.Join(p.settings.DataDir, sealKey),
		Servers: func() (ids []string) {
			for _, s := range c.raft.Servers() {
				ids = append(ids, s.ID)
			}
			return ids
		},
		Former: c.removedServers.Journal, Unseated: c.unseated, TokenServers: c.tokenServers, ClientServers: c.clientServers,
	})
	messages.RegisterClusterServer(r, c.service)
}

// joinServer completes c with this node's replica.
func (p *process) joinServer(c join.Config) *join.Server {
	c.Hub, c.Commit, c.Verify = p.hub(), p.agent.Asker().Commit, p.agent.Verify
	c.Local, c.Log = pki.Identity{User: "root", Groups: []string{pki.MastersGroup}}, p.log
	return join.NewServer(c)
}

// passing passes on to a server what this machine's root asks of the cluster on
// behalf of the machine itself: that it leaves.
type passing struct {
	messages.UnimplementedClusterServer
	c *cluster
}

// Leave implements [messages.ClusterServer].
func (p passing) Leave(m *messages.Leave, to grpc.ServerStreamingServer[messages.Leaving]) error {
	ctx := to.Context()
	if from, ok := peer.FromContext(ctx); !ok || from.AuthInfo != nil {
		return status.Error(codes.PermissionDenied, "this node is not a server: send the request to a server")
	}
	last := status.Error(codes.Unavailable, "no server of the cluster is known: try again")
	for _, address := range p.c.serverAddresses() {
		conn, err := p.c.connection(address)
		if err != nil {
			return err
		}
		steps, err := messages.NewClusterClient(conn).Leave(ctx, m)
		for err == nil {
			var step *messages.Leaving
			if step, err = steps.Recv(); err == nil {
				err = to.Send(step)
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if last = err; status.Code(err) != codes.Unavailable {
			break
		}
	}
	return last
}

// enrol writes the Node object of a cluster's first machine, which did not join.
func (c *cluster) enrol(ctx context.Context) error {
	if c.service == nil || c.joined() {
		return nil
	}
	name := c.process.settings.Name
	return c.service.Enrol(ctx, &corev1.Node{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}, ObjectMeta: metav1.ObjectMeta{Name: name}})
}
