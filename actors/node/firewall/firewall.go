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
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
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
	WatchNode(wake func()) feed.NodeWatch
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		f := &firewall{config: c, work: c.Kernel.New(), peers: peers{self: c.Node}}
		f.nodes = follow.Objects(c.Feed, "nodes", f.nodesListed, f.nodesChanged, "nodes")
		return f
	}
}

type firewall struct {
	config  Config
	work    mailbox.Work
	state   state
	unwatch func()
	node    feed.NodeWatch
	nodes   *follow.Changes[feed.ObjectChange]
	peers   peers
	begun   bool // the first sync has started
	failing bool // the last sync failed
}

// The actor's internal messages.
type (
	touched     struct{}            // a firewall may have changed
	look        struct{ timer int } // the timer with this ID has fired, so a sync is due
	nodeChanged struct{}
	admitted    struct { // a sync has finished
		result netproxy.Admission
		err    error
	}
)

// Receive implements [actor.Actor].
func (f *firewall) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		f.begin(ctx)
	case touched:
		f.apply(ctx, f.state.firewallChanged())
	case nodeChanged:
		if f.node != nil && f.readPorts(ctx) {
			f.apply(ctx, f.state.portsChanged())
		}
	case follow.Woken:
		f.nodes.Read(ctx, m)
	case look:
		f.apply(ctx, f.state.syncDue(m))
	case admitted:
		f.logFailure(m.err)
		f.apply(ctx, f.state.syncFinished(m))
	case *actor.Stopping, *actor.Restarting:
		f.work.Cancel()
		f.nodes.Close()
		if f.unwatch != nil {
			f.unwatch()
		}
		if f.node != nil {
			f.node.Close()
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
		f.watchNode(ctx)
		f.readPorts(ctx)
		f.nodes.Follow(ctx)
	}
	f.begun = true
	f.apply(ctx, f.state.begin())
}

func (f *firewall) nodesListed(ctx actor.Context, all []api.Object, _ uint64) {
	f.peers.replaceAll(all)
	if f.begun {
		f.apply(ctx, f.state.firewallChanged())
	}
}

func (f *firewall) nodesChanged(ctx actor.Context, changes []feed.ObjectChange) {
	if f.peers.follow(changes) {
		f.apply(ctx, f.state.firewallChanged())
	}
}

func (f *firewall) watchNode(ctx actor.Context) {
	self, root := ctx.Self(), ctx.ActorSystem().Root
	f.node = f.config.Feed.WatchNode(func() { root.Send(self, nodeChanged{}) })
}

// readPorts takes the ports of the ingress, the kubelet API and the mesh from the Node object, and reports whether they have changed.
func (f *firewall) readPorts(ctx actor.Context) bool {
	node, ok, err := f.node.Node()
	if errors.Is(err, journal.ErrGone) {
		f.node.Close()
		f.watchNode(ctx)
		node, ok, err = f.node.Node()
	}
	if err != nil {
		panic(fmt.Errorf("read the Node object: %w", err))
	}
	before := f.config.Passage
	passage := &f.config.Passage
	passage.Ingress = nil
	passage.Kubelet = 0
	passage.Mesh = 0
	if ok {
		if agent, err := netip.ParseAddrPort(api.AddressOf(node)); err == nil && node.Annotations[mesh.Annotation] != "" {
			passage.Mesh = agent.Port() // the WireGuard mesh uses the agent's port number
		}
		passage.Kubelet = uint16(node.Status.DaemonEndpoints.KubeletEndpoint.Port)
		passage.Ingress = ingressapi.NodeStatusOf(node).Ports
	}
	return !slices.Equal(before.Ingress, passage.Ingress) || before.Kubelet != passage.Kubelet || before.Mesh != passage.Mesh
}

// logFailure logs the first of consecutive failures.
func (f *firewall) logFailure(err error) {
	if err != nil && !f.failing {
		f.config.Log.Error("failed to add allow rules for pods to the host firewalls", slog.Any("error", err))
	}
	f.failing = err != nil
}

// apply executes the state machine's effects.
func (f *firewall) apply(ctx actor.Context, todo []effect) {
	c := f.config
	for _, e := range todo {
		switch e := e.(type) {
		case startSync:
			passage := c.Passage
			passage.Nodes = f.peers.addresses()
			f.work.Go(ctx, func(ctx context.Context) any {
				done, err := c.Firewalls.Admit(ctx, passage)
				return admitted{done, err}
			})
		case startTimer:
			f.work.After(ctx, e.delay, e.message)
		case logAdded:
			c.Log.Info("a host firewall denies traffic by default, added allow rules for pods and Services", slog.Any("firewalls", e.firewalls))
		case reportBlocked:
			for _, b := range e.blocking {
				c.Log.Warn("a host firewall blocks traffic that pods need",
					slog.String("firewall", b.Firewall), slog.String("reason", b.Why), slog.String("remedy", b.Remedy))
			}
			ctx.Send(c.Machine(), netproxy.Barred{By: e.blocking})
		}
	}
}
