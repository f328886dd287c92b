package netproxy

import (
	"context"

	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// RouteMetric6 is the metric of the IPv6 routes of [Routes]. It is the kernel's default, as 0 is for IPv4.
const RouteMetric6 = 1024

// Routes manages the kernel's routes to the pods of other nodes, which package pathset computes. It never
// changes the routes and links of other programs. Its methods may be called from any goroutine, but calls
// to Change must not overlap.
type Routes interface {
	// HasIPv6 reports whether IPv6 routes can be written at present.
	HasIPv6() bool
	// Links returns the host's links that are up and have an address, sorted by name. It omits loopback and
	// Troupe's own links.
	Links(ctx context.Context) ([]pathset.Link, error)
	// Read returns Troupe's current routes and tunnel.
	Read(ctx context.Context) (pathset.Paths, error)
	// Change applies c. It is not atomic: after an error, call Read and compute a new change.
	Change(ctx context.Context, c pathset.Change) error
	// Ask probes whether packets with pod addresses reach a node on the same link, and return. It neither
	// depends on nor changes the existing routes.
	Ask(ctx context.Context, q pathset.Question) (pathset.Answer, error)
	// Watch calls changed at least once when the result of Read or Links may have changed, including through
	// Change, until stop is called.
	Watch(changed func()) (stop func(), err error)
}

// Messages between the routes actor, which maintains [Routes], and the machine actor, which manages this node's Node.
type (
	// AskMTU requests a PodMTU. The machine actor sends it when it starts.
	AskMTU struct{}

	// PodNetwork is the desired value of api.PodNetworkLabel. The routes actor sends it when the Node has a
	// different value.
	PodNetwork struct{ Way string }

	// PodMTU is the size of the largest packet that reaches the pods of all other nodes unfragmented, or 0 if
	// there are no other nodes. The routes actor sends it whenever it changes.
	PodMTU struct{ Bytes int }
)
