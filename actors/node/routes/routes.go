// Package routes maintains the kernel's routes to the pods on other nodes. It watches Nodes
// and the phase of the WireGuard mesh, compares the routes that package netproxy/pathset computes with the kernel's, and applies
// the difference. It also probes neighbors to learn whether the network passes pod traffic
// without a tunnel. It does nothing if CNI plugins provide the pod network.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     netproxy.AskMTU
//	Emits       netproxy.PodMTU netproxy.PodNetwork to machine
//	On restart  reads the Nodes and the kernel's routes again and applies the difference; the kernel keeps forwarding meanwhile
package routes

import (
	"context"
	"log/slog"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// nodes is the resource that routes come from.
const nodes = "nodes"

// Config holds the actor's dependencies.
type Config struct {
	Kernel  mailbox.Kernel // provides the clock, timers and background calls; not the Linux kernel
	Log     *slog.Logger
	Node    string            // this node's name
	Machine func() *actor.PID // the actor that maintains this node's Node object
	Feed    follow.Feed       // this node's watch stream of API objects
	Routes  netproxy.Routes   // reads and changes the Linux kernel's routes
	CNI     bool              // plugins route the pods' traffic
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		r := &routes{config: c, work: c.Kernel.New(), state: newState(c.Node)}
		r.nodes = follow.Objects(c.Feed, "nodes",
			func(ctx actor.Context, all []api.Object, _ uint64) { r.apply(ctx, r.state.replaceAll(all)) },
			func(ctx actor.Context, changes []feed.ObjectChange) { r.apply(ctx, r.state.follow(changes)) },
			nodes, troupev1.Meshes)
		return r
	}
}

type routes struct {
	config  Config
	work    mailbox.Work
	state   *state
	nodes   *follow.Changes[feed.ObjectChange]
	unwatch func()
	failing bool // the kernel could not be read or changed last time
}

// The actor's internal messages.
type (
	touched struct{} // the kernel's routes or links have changed, possibly by another process
	look    struct{} // a read of the routes is due
	seen    struct { // the result of a read
		links []pathset.Link
		paths pathset.Paths
		ipv6  bool // the host can have IPv6 routes
		err   error
	}
	changed  struct{ err error }  // the result of a write
	inquire  struct{ number int } // a probe is due
	answered struct {             // the result of a probe
		number int
		answer pathset.Answer
		err    error
	}
)

// Receive implements [actor.Actor].
func (r *routes) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		r.begin(ctx)
	case follow.Woken:
		r.nodes.Read(ctx, m)
	case netproxy.AskMTU:
		r.apply(ctx, r.state.reportMTU())
	case touched:
		r.apply(ctx, r.state.kernelChanged())
	case look:
		r.apply(ctx, r.state.readDue())
	case seen:
		r.logResult("failed to read the routes to other nodes' pods", m.err)
		r.apply(ctx, r.state.readDone(m))
	case changed:
		// A new node can see the other nodes before it has the source address of its routes. The first failures for that
		// reason are expected, and are not logged.
		if !r.state.awaitsAddress(m.err) {
			r.logResult("failed to update the routes to other nodes' pods", m.err)
		}
		r.apply(ctx, r.state.writeDone(m.err))
	case inquire:
		r.apply(ctx, r.state.prober.probeDue(m))
	case answered:
		if m.err != nil {
			r.config.Log.Debug("failed to probe whether the network passes pod traffic to a neighbor", slog.Any("error", m.err))
		}
		r.apply(ctx, r.state.prober.handleResult(m, r.state.nodes[r.state.node]))
	case *actor.Stopping, *actor.Restarting:
		r.close()
	default:
		supervise.Unknown(ctx)
	}
}

func (r *routes) close() {
	r.work.Cancel()
	r.nodes.Close()
	if r.unwatch != nil {
		r.unwatch()
	}
}

// begin watches the routes before reading them, so that no change is missed.
func (r *routes) begin(ctx actor.Context) {
	if r.config.CNI {
		return
	}
	self, root := ctx.Self(), ctx.ActorSystem().Root
	var err error
	if r.unwatch, err = r.config.Routes.Watch(func() { root.Send(self, touched{}) }); err != nil {
		panic(err)
	}
	r.nodes.Follow(ctx)
}

// logResult logs the first of consecutive failures, and the recovery.
func (r *routes) logResult(what string, err error) {
	switch {
	case err != nil && !r.failing:
		r.config.Log.Error(what, slog.Any("error", err))
		r.failing = true
	case err == nil && r.failing:
		r.config.Log.Info("updates of the routes to other nodes' pods recovered")
		r.failing = false
	}
}

// apply executes the state machine's effects.
func (r *routes) apply(ctx actor.Context, todo []effect) {
	kernel := r.config.Routes
	for _, e := range todo {
		switch e := e.(type) {
		case read:
			r.work.Go(ctx, func(c context.Context) any {
				s := seen{ipv6: kernel.HasIPv6()}
				if s.links, s.err = kernel.Links(c); s.err == nil {
					s.paths, s.err = kernel.Read(c)
				}
				return s
			})
		case write:
			r.work.Go(ctx, func(c context.Context) any { return changed{kernel.Change(c, e.change)} })
		case sendMTU:
			ctx.Send(r.config.Machine(), netproxy.PodMTU{Bytes: e.mtu})
		case logNoRoute:
			r.config.Log.Warn("no route to a node's pods", slog.String("machine", e.machine), slog.String("reason", e.why))
		case logRepair:
			r.config.Log.Warn("another process changed the routes to other nodes' pods, restoring them")
		case wait:
			r.work.After(ctx, e.delay, look{})
		case scheduleProbe:
			r.work.After(ctx, e.delay, e.message)
		case probe:
			r.work.Go(ctx, func(c context.Context) any {
				answer, err := kernel.Ask(c, e.question)
				return answered{e.number, answer, err}
			})
		case sendMode:
			r.config.Log.Info("selected the pod network mode for nodes on the same link", slog.String("way", e.mode))
			ctx.Send(r.config.Machine(), netproxy.PodNetwork{Way: e.mode})
		}
	}
}
