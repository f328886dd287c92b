// Package inspection serves the change history, traces and volumes to users who are not cluster
// administrators. Every response is reduced to the objects that the user's RBAC roles allow.
package inspection

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

const (
	nodeTimeout     = 3 * time.Second
	concurrentNodes = 32
)

// Config holds the dependencies of a Server.
type Config struct {
	Hub    *journal.Hub                         // this node's replica of the cluster state
	Viewer func(context.Context) *rights.Viewer // returns the read permissions of the request's user
	// Calls reaches this agent, and through it the others, with administrator permissions.
	Calls grpc.ClientConnInterface
}

// Server implements [messages.InspectionServer].
type Server struct {
	messages.UnimplementedInspectionServer
	config Config
}

// New returns a Server.
func New(c Config) *Server { return &Server{config: c} }

// queryNodes calls query for each node and returns the responses that arrive in time, by node.
func queryNodes[T any](ctx context.Context, nodes []string, query func(context.Context) (T, error)) map[string]T {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(concurrentNodes)
	responses := map[string]T{}
	for _, node := range nodes {
		group.Go(func() error {
			nodeCtx := metadata.AppendToOutgoingContext(ctx, "troupe-node", node) // makes the agent forward the call to node
			if response, err := query(nodeCtx); err == nil {
				mu.Lock()
				defer mu.Unlock()
				responses[node] = response
			}
			return nil
		})
	}
	_ = group.Wait() // no call returns an error
	return responses
}
