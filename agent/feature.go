package agent

import (
	"net/http"

	"google.golang.org/grpc"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Feature declares everything that an optional feature adds to an agent. All fields are optional.
// Package builtin has the list of features.
type Feature struct {
	// Control returns actors for control/controllers, for each term of leadership.
	Control func(actors.ControlDeps) []supervise.Node
	// Node returns actors for the node tree. It can also set hooks in its argument, and wrap the adapters there.
	Node func(*actors.NodeDeps) []supervise.Node

	// Gates are declared in the Node's status, so that controllers can wait until all nodes have them.
	Gates []features.Feature
	// Admission returns the feature's checks of API requests.
	Admission func(*journal.Hub) apiserver.Admission
	// Feed selects the objects that the node actors need on a worker node.
	Feed feed.Selector
	// NodeAnnotations are those that the node actors can write on their own Node.
	NodeAnnotations []string
	// Rules add to "troupe why" what the actors do not report themselves.
	Rules []rule.Rule
	// Observer reports to "troupe why" the failures that this node measures.
	Observer reasons.Observer

	// RegisterGRPC adds gRPC services to the API.
	RegisterGRPC func(grpc.ServiceRegistrar)
	// ServePeers adds routes to the port for other nodes. It must authenticate their senders.
	ServePeers func(next http.Handler) http.Handler

	// Startup runs in the host tree until the node tree starts, and Services once the API exists.
	Startup, Services []lifecycle.Service
	// Stopping runs after SIGTERM, while all parts of the agent still work.
	Stopping func()
}

// Features is an agent's list of features.
type Features []Feature

// Control returns the features' control actors.
func (all Features) Control(d actors.ControlDeps) (children []supervise.Node) {
	for _, f := range all {
		if f.Control != nil {
			children = append(children, f.Control(d)...)
		}
	}
	return children
}

// Node returns the features' node actors, and adds their gates to d.
func (all Features) Node(d *actors.NodeDeps) (children []supervise.Node) {
	for _, f := range all {
		d.Gates = append(d.Gates, f.Gates...)
		if f.Node != nil {
			children = append(children, f.Node(d)...)
		}
	}
	return children
}

// FeedSelectors returns the features' selectors.
func (all Features) FeedSelectors() []feed.Selector {
	return collect(all, func(f Feature) feed.Selector { return f.Feed })
}

func collect[T any](all Features, field func(Feature) T) (values []T) {
	for _, f := range all {
		values = append(values, field(f))
	}
	return values
}

// ServePeers adds the features' routes to h.
func (all Features) ServePeers(h http.Handler) http.Handler {
	for _, f := range all {
		if f.ServePeers != nil {
			h = f.ServePeers(h)
		}
	}
	return h
}

// Services returns the features' services for the host tree.
func (all Features) Services() (startup, permanent []lifecycle.Service) {
	for _, f := range all {
		startup = append(startup, f.Startup...)
		permanent = append(permanent, f.Services...)
	}
	return startup, permanent
}

// Stopping notifies the features that the agent is about to stop.
func (all Features) Stopping() {
	for _, f := range all {
		if f.Stopping != nil {
			f.Stopping()
		}
	}
}
