package serving

import (
	"context"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"k8s.io/apiserver/pkg/authentication/user"
	clientrest "k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/agent/member"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/loopback"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/service"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// usages queries the resource usage of nodes. It omits those that fail, unless all do.
func (s *Server) usages(ctx context.Context, nodes []string) (map[string]*pod.Usage, error) {
	const concurrency = 32
	all := map[string]*pod.Usage{}
	var mu sync.Mutex
	var requests errgroup.Group
	requests.SetLimit(concurrency)
	for _, node := range nodes {
		requests.Go(func() (err error) {
			var u *pod.Usage
			switch {
			case node == s.Settings.Name:
				u, err = s.Agent.Usage(ctx)
			case s.Cluster != nil:
				u, err = s.Cluster.Usage(ctx, node)
			default:
				return nil // a Node without an agent
			}
			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				all[node] = u
			}
			return err
		})
	}
	if err := requests.Wait(); err != nil && len(all) == 0 {
		return nil, err
	}
	return all, nil
}

// DiskClients returns the function with which the leader calls a node's disk service.
func DiskClients(s *settings.Settings, cluster *member.Cluster) func(string, func(messages.DisksClient) error) error {
	return func(node string, f func(messages.DisksClient) error) error {
		conn, err := connectNode(s, cluster, node)
		if err != nil {
			return err
		}
		defer conn.Close()
		return f(service.ProgressClient{DisksClient: messages.NewDisksClient(conn)})
	}
}

// connectNode returns a connection to a node's agent, for calls that can be idle for hours.
func connectNode(s *settings.Settings, cluster *member.Cluster, node string) (*grpc.ClientConn, error) {
	if node == s.Name {
		return grpc.NewClient("unix://"+s.Socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	}
	return cluster.Connect(node, grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 30 * time.Second}))
}

// NodeClient returns a client configuration with this node's identity. A worker node calls a
// server. Other nodes call their own API in-process, with the additional groups.
func (s *Server) NodeClient(groups ...string) *clientrest.Config {
	nodeUser := &user.DefaultInfo{Name: pki.NodeUserPrefix + s.Settings.Name, Groups: append([]string{pki.NodesGroup, user.AllAuthenticated}, groups...)}
	config := loopback.Config(func() http.Handler { return s.API.REST.Handles() }, nodeUser, "trouped")
	if s.Cluster.IsWorker() {
		config.Host, config.Transport = "https://"+pki.ServerName, s.Cluster.AnyServer()
	}
	return config
}
