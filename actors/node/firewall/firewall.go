// Package firewall maintains allow rules for pod and ingress traffic in the host's other firewalls.
// It watches those firewalls and restores the rules when they are removed. A sync is one call of
// [netproxy.Firewalls.Admit], which adds the missing rules.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     nothing
//	Emits       netproxy.Barred to machine
//	On restart  checks all firewalls again
package firewall

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/netproxy"
)

// Config holds the actor's dependencies.
type Config struct {
	Kernel    mailbox.Kernel // the source of time, timers and background work
	Log       *slog.Logger
	Node      string             // this node's name
	Firewalls netproxy.Firewalls // nil: there are none
	Passage   netproxy.Passage   // the traffic to allow; the actor fills in the ports and the other nodes
	Machine   func() *actor.PID  // the actor that writes the Node's status
	Feed      Feed               // nil: there are no ingress and no other nodes
}

// Feed provides the Nodes. This node's annotation lists the ingress's ports also across a restart of the agent.
type Feed interface {
	follow.Feed
	follow.NodeFeed
}

const (
	pollInterval  = 15 * time.Second // for a firewall without change notifications
	quietFailures = 2                // consecutive failures that are not reported, because a firewall may be starting or reloading
)

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		f := &firewall{config: c, work: c.Kernel.New(), peers: peers{self: c.Node}}
		f.sync = step.Sync{
			Work: f.work, Name: "sync firewalls", Pass: f.admit,
			Debounce: 500 * time.Millisecond, RetryMin: time.Second, RetryMax: time.Minute,
		}
		f.node = follow.Node{Feed: c.Feed, Changed: f.nodeChanged}
		f.nodes = follow.Objects(c.Feed, "nodes", f.nodesListed, f.nodesChanged, "nodes")
		return f
	}
}

type firewall struct {
	config   Config
	work     mailbox.Work
	sync     step.Sync
	unwatch  func()
	node     follow.Node
	nodes    *follow.Changes[feed.ObjectChange]
	peers    peers
	blocking []netproxy.Barrier // the blocking firewalls, as last reported
	failing  bool               // the last sync failed
}

// touched reports that a firewall may have changed.
type touched struct{}

// Receive implements [actor.Actor].
func (f *firewall) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		f.begin(ctx)
	case touched:
		f.sync.Request(ctx)
	case follow.Woken:
		f.node.Read(ctx, m)
		f.nodes.Read(ctx, m)
	case step.Continuation:
		m.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		f.work.Cancel()
		f.node.Close()
		f.nodes.Close()
		if f.unwatch != nil {
			f.unwatch()
		}
	default:
		supervise.Unknown(ctx)
	}
}

// begin starts watching before the first sync, so that no change is missed.
func (f *firewall) begin(ctx actor.Context) {
	if f.config.Firewalls == nil {
		return
	}
	self, root := ctx.Self(), ctx.ActorSystem().Root
	var err error
	if f.unwatch, err = f.config.Firewalls.Watch(func() { root.Send(self, touched{}) }); err != nil {
		panic(err)
	}
	if f.config.Feed != nil {
		f.readPorts(ctx)
		f.nodes.Follow(ctx)
	}
	f.sync.Start(ctx)
}

func (f *firewall) nodesListed(ctx actor.Context, all []api.Object, _ uint64) {
	f.peers.replaceAll(all)
	f.sync.Request(ctx)
}

func (f *firewall) nodesChanged(ctx actor.Context, changes []feed.ObjectChange) {
	if f.peers.follow(changes) {
		f.sync.Request(ctx)
	}
}

// nodeChanged applies changed ports without delay, because clients may be waiting.
func (f *firewall) nodeChanged(ctx actor.Context) {
	if f.readPorts(ctx) {
		f.sync.Start(ctx)
	}
}

// readPorts takes the ports of the ingress, the kubelet API and the mesh from the Node object, and reports whether they have changed.
func (f *firewall) readPorts(ctx actor.Context) bool {
	before := f.config.Passage
	passage := &f.config.Passage
	passage.Ingress = nil
	passage.Kubelet = 0
	passage.Mesh = 0
	if node := f.node.Get(ctx); node != nil {
		if agent, err := netip.ParseAddrPort(api.AddressOf(node)); err == nil && node.Annotations[mesh.Annotation] != "" {
			passage.Mesh = agent.Port() // the WireGuard mesh uses the agent's port number
		}
		passage.Kubelet = uint16(node.Status.DaemonEndpoints.KubeletEndpoint.Port)
		passage.Ingress = ingressapi.NodeStatusOf(node).Ports
	}
	return !slices.Equal(before.Ingress, passage.Ingress) || before.Kubelet != passage.Kubelet || before.Mesh != passage.Mesh
}

func (f *firewall) admit(ctx actor.Context) {
	firewalls, passage := f.config.Firewalls, f.config.Passage
	passage.Nodes = f.peers.addresses()
	admit := func(c context.Context) (netproxy.Admission, error) { return firewalls.Admit(c, passage) }
	step.Call(ctx, f.work, "add allow rules", step.ReportAfter(2*time.Minute), admit, f.admitted)
}

func (f *firewall) admitted(ctx actor.Context, result netproxy.Admission, err error) {
	if err != nil && !f.failing {
		f.config.Log.Error("failed to add allow rules for pods to the host firewalls", slog.Any("error", err))
	}
	f.failing = err != nil
	if len(result.Made) > 0 {
		f.config.Log.Info("a host firewall denies traffic by default, added allow rules for pods and Services", slog.Any("firewalls", result.Made))
	}
	blocking := result.Left // the firewalls that could not be changed
	if err == nil {
		f.report(ctx, blocking)
	}
	switch {
	case err != nil || len(blocking) > 0:
		f.sync.Failed(ctx)
	case result.Mute: // a firewall sends no change notifications
		f.sync.Done(ctx, pollInterval)
	default:
		f.sync.Done(ctx, step.NoPoll)
	}
}

// report sends the blocking firewalls to the machine actor if they have changed.
func (f *firewall) report(ctx actor.Context, blocking []netproxy.Barrier) {
	mayBeReloading := len(blocking) > 0 && f.sync.Failures() < quietFailures
	if mayBeReloading || slices.Equal(blocking, f.blocking) {
		return
	}
	f.blocking = blocking
	for _, b := range blocking {
		f.config.Log.Warn("a host firewall blocks traffic that pods need",
			slog.String("firewall", b.Firewall), slog.String("reason", b.Why), slog.String("remedy", b.Remedy))
	}
	ctx.Send(f.config.Machine(), netproxy.Barred{By: blocking})
}
