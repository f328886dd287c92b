// Package sources defines what the agent provides to the dashboard. It lets package agent serve
// the dashboard without importing it, so that a change to a page rebuilds few test binaries.
package sources

import (
	"context"
	"log/slog"
	"net/url"

	"google.golang.org/grpc"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/dashboard/sessions"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Path is the URL path of the dashboard.
const Path = "/dashboard/"

// The paths to which anonymous clients can send a form.
const (
	SignInPath  = Path + "sign-in"
	SignOutPath = Path + "sign-out"
)

// Config holds the dashboard's data sources.
type Config struct {
	Hub  *journal.Hub // this node's replica of the cluster state
	Node string       // this node's name
	// Leader is the node that leads, empty if that is not known. Nil: this is a
	// single-node cluster.
	Leader func() string
	// Usage is what nodes and their pods use, as in [apiserver.Config].
	Usage func(ctx context.Context, nodes []string) (map[string]*pod.Usage, error)
	// Disk returns the file system of a node's images and containers, if the user of ctx can read the node's stats.
	Disk func(ctx context.Context, node string) (container.Disk, error)
	// RouteStats is nil if there is no built-in ingress.
	RouteStats RouteStats
	Explain    Explain
	PodLog     PodLog
	// App returns the graph around an object, as the user of ctx can see it.
	App func(ctx context.Context, key api.Key) (*graph.App, error)
	// Allowed returns an error unless the request's user can see everything.
	Allowed func(context.Context) *apierrors.StatusError
	// Viewer returns what any other user can see; nil: nothing.
	Viewer func(context.Context) *rights.Viewer
	// Sessions returns nil if browsers cannot sign in on this node.
	Sessions func() *sessions.Store
	// Calls is a gRPC connection to this agent, which forwards calls to other nodes.
	Calls grpc.ClientConnInterface
	Log   *slog.Logger
}

// RouteStats returns one node's counters for the routes of an Ingress. An empty namespace or name matches all.
type RouteStats func(ctx context.Context, node, namespace, name string) ([]table.RouteStats, error)

// Explain returns what "troupe why" reports for each object, in the order of keys, to the user of ctx.
type Explain func(ctx context.Context, keys []api.Key) ([]*messages.Reason, error)

// PodLog requests a pod's log subresource from the API as the user of ctx.
type PodLog func(ctx context.Context, pod api.Key, query url.Values) (string, error)
