package netproxy

import (
	"context"

	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// RouteMetric6 is the metric of the IPv6 routes of [Routes]. It is the kernel's default, as 0 is for IPv4.
const RouteMetric6 = 1024

// Routes is the port to the part of the kernel that leads to the pods of other
// machines, of which package pathset decides what is in it. Its methods may be
// called from any goroutine, but one Change at a time. Routes and links of
// others are never touched.
type Routes interface {
	// HasIPv6 reports whether IPv6 routes can be written at present.
	HasIPv6() bool
	// Links are those of this machine that are up and have an address,
	// without loopback and those of Troupe's own, sorted by name.
	Links(ctx context.Context) ([]pathset.Link, error)
	// Read is what there is of ours.
	Read(ctx context.Context) (pathset.Paths, error)
	// Change makes a change. It is not one step: after an error a part of it may
	// be done. Read, and change what is still to do.
	Change(ctx context.Context, c pathset.Change) error
	// Ask finds out whether packets with addresses of pods get to a machine on the
	// same link, and back. What routes there are does not matter, and stays.
	Ask(ctx context.Context, q pathset.Question) (pathset.Answer, error)
	// Watch calls changed when what Read or Links return may be another, also by
	// Change, perhaps more than once. stop ends it.
	Watch(changed func()) (stop func(), err error)
}

// Between the actors routes and machine.
type (
	// AskMTU asks routes for PodMTU: the machine's actor has just started.
	AskMTU struct{}

	// PodNetwork, from routes to the machine's actor when it is another than the Node
	// object says, is the value of api.PodNetworkLabel.
	PodNetwork struct{ Way string }

	// PodMTU, from routes to the machine's actor whenever it changes, is the largest packet, in bytes, that reaches the pods of every other
	// machine whole; 0: there is no other machine.
	PodMTU struct{ Bytes int }
)
