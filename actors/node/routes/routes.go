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
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/runtime/container"
)

// nodes is the resource that routes come from.
const nodes = "nodes"

// quietRetries is how often the routes wait for their source address before that is logged.
const quietRetries = 5

// maxWrites is how often one sync writes the same desired routes before it backs off.
const maxWrites = 3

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
		r := &routes{config: c, work: c.Kernel.New(), state: state{node: c.Node}}
		r.nodes = follow.Objects(c.Feed, "nodes", r.nodesListed, r.nodesChanged, nodes, troupev1.Meshes)
		return r
	}
}

type routes struct {
	config  Config
	work    mailbox.Work
	state   state
	nodes   *follow.Changes[feed.ObjectChange]
	unwatch func()

	// A sync reads the kernel and writes the difference, until a read finds none. Its own writes cause notifications,
	// which must neither cost another read nor shorten the backoff, so it is not a [step.Sync].
	syncing  bool
	nextRead step.Timer
	pacing   bool // nextRead is due within settleMax, and changes of Nodes wait for it
	stale    bool // the actual or desired routes may have changed since the last read
	inSync   bool // the kernel had the desired routes, which have not changed since
	writes   int  // in this sync, since the desired routes changed
	failures int  // consecutive, since the desired routes changed
	failing  bool // a failure was logged, and no recovery yet

	mtu         *netproxy.PodMTU  // as last sent to the machine actor
	unreachable map[string]string // the last logged cause, by node
	prober      prober
	cancelProbe context.CancelFunc // of the probe that is scheduled or running
}

// touched reports that the kernel's routes or links have changed, possibly by another process.
type touched struct{}

// Receive implements [actor.Actor].
func (r *routes) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		r.begin(ctx)
	case follow.Woken:
		r.nodes.Read(ctx, m)
	case netproxy.AskMTU:
		r.reportMTU(ctx)
	case touched:
		r.stale = true
		r.readIfStale(ctx)
	case step.Continuation:
		m.Run(ctx)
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

func (r *routes) nodesListed(ctx actor.Context, all []api.Object, _ uint64) {
	r.state.replaceAll(all)
	r.desiredChanged(ctx)
}

func (r *routes) nodesChanged(ctx actor.Context, changes []feed.ObjectChange) {
	if r.state.follow(changes) {
		r.desiredChanged(ctx)
	}
}

// desiredChanged starts a sync, unless a read follows soon anyway.
func (r *routes) desiredChanged(ctx actor.Context) {
	r.stale = true
	r.inSync = false
	r.writes, r.failures = 0, 0
	if !r.syncing && !r.pacing {
		r.read(ctx)
	}
}

// readIfStale schedules a read if something may have changed. A running sync calls it again when it ends.
func (r *routes) readIfStale(ctx actor.Context) {
	if r.stale && !r.syncing && !r.nextRead.Pending() {
		r.pacing = len(r.state.nodes) > manyNodes
		r.readAfter(ctx, r.state.settleDelay())
	}
}

func (r *routes) readAfter(ctx actor.Context, d time.Duration) {
	r.nextRead.Set(ctx, r.work, "sync routes", d, func(ctx actor.Context) {
		r.pacing = false
		if !r.syncing {
			r.read(ctx)
		}
	})
}

func (r *routes) read(ctx actor.Context) {
	r.syncing = true
	r.stale = false
	kernel := r.config.Routes
	step.Call(ctx, r.work, "read routes", step.CancelAfter(time.Minute), func(c context.Context) (host hostNetwork, err error) {
		host.ipv6 = kernel.HasIPv6()
		if host.links, err = kernel.Links(c); err == nil {
			host.paths, err = kernel.Read(c)
		}
		return host, err
	}, r.readDone)
}

// readDone compares the actual routes with the desired ones, and writes the difference.
func (r *routes) readDone(ctx actor.Context, host hostNetwork, err error) {
	r.logResult("failed to read the routes to other nodes' pods", err)
	if err != nil {
		r.retry(ctx)
		return
	}
	desired := r.state.desired(host)
	if r.mtu == nil || r.mtu.Bytes != desired.MTU {
		r.mtu = &netproxy.PodMTU{Bytes: desired.MTU}
		r.reportMTU(ctx)
	}
	r.logUnreachable(desired.Unreached)
	r.updateNeighbors(ctx, host.links)
	if diff := pathset.Diff(host.paths, desired.Paths); !diff.Empty() {
		r.write(ctx, diff)
		return
	}
	r.syncing = false
	r.inSync = true
	r.writes, r.failures = 0, 0
	r.readIfStale(ctx)
}

func (r *routes) write(ctx actor.Context, diff pathset.Change) {
	if r.writes == maxWrites {
		r.config.Log.Warn("the routes to other nodes' pods still differ after each update: check whether another program manages them")
		r.retry(ctx)
		return
	}
	r.writes++
	if r.inSync {
		r.inSync = false
		r.config.Log.Warn("another process changed the routes to other nodes' pods, restoring them")
	}
	kernel := r.config.Routes
	change := func(c context.Context) error { return kernel.Change(c, diff) }
	step.Do(ctx, r.work, "update routes", step.ReportAfter(time.Minute), change, r.writeDone)
}

// writeDone reads the routes back.
func (r *routes) writeDone(ctx actor.Context, err error) {
	// A new node can see the other nodes before its runtime has added the source address of the routes.
	awaitsAddress := errors.Is(err, container.ErrNotReady) && r.failures < quietRetries
	if !awaitsAddress {
		r.logResult("failed to update the routes to other nodes' pods", err)
	}
	if err != nil {
		r.retry(ctx)
		return
	}
	r.read(ctx)
}

// retry ends a failed sync, and backs off.
func (r *routes) retry(ctx actor.Context) {
	r.syncing = false
	r.writes = 0
	r.failures++
	if !r.nextRead.Pending() {
		r.readAfter(ctx, backoff.Delay(r.failures, retryMin, retryMax))
	}
}

// reportMTU sends the MTU to the machine actor, if it is known.
func (r *routes) reportMTU(ctx actor.Context) {
	if r.mtu != nil {
		ctx.Send(r.config.Machine(), *r.mtu)
	}
}

// logUnreachable logs each node without a route, once per cause.
func (r *routes) logUnreachable(causes map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(causes)) {
		if r.unreachable[name] != causes[name] {
			r.config.Log.Warn("no route to a node's pods", slog.String("machine", name), slog.String("reason", causes[name]))
		}
	}
	r.unreachable = causes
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
