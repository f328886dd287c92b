package agent

import (
	"net/http"

	"google.golang.org/grpc"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent/lifecycle"
)

// Feature declares everything that an optional feature adds to an agent. All fields are optional.
// Package builtin has the list of features.
type Feature struct {
	// Control returns actors for control/controllers, for each term of leadership.
	Control func(actors.ControlDeps) []supervise.Node
	// Node returns actors for the node tree. It can set hooks and wrap ports for the core's actors.
	Node func(*actors.MachineDeps) []supervise.Node

	// RegisterGRPC adds gRPC services to the API. Only administrators can call them.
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

// Node returns the features' node actors.
func (all Features) Node(d *actors.MachineDeps) (children []supervise.Node) {
	for _, f := range all {
		if f.Node != nil {
			children = append(children, f.Node(d)...)
		}
	}
	return children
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
		startup, permanent = append(startup, f.Startup...), append(permanent, f.Services...)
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
