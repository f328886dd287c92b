// Package ingress keeps this node's ingress proxy in sync with the Ingresses, and reports the
// proxy's status on the Node object. A pod's worker calls it to wait for the requests that are in
// flight to a terminating pod. While there is no Ingress to serve, the actor watches only
// Ingresses, Nodes and the names of ConfigMaps, which carry Gateways, and no proxy runs.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     ingress.Drain *command.Committed writer.Retry
//	Emits       ingress.Drained to the requester; *command.Commit to the registry
//	On restart  sends the whole route table again; the proxy keeps serving meanwhile
package ingress

import (
	"cmp"
	"context"
	"log/slog"
	"net/netip"
	"slices"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// Config holds the actor's dependencies.
type Config struct {
	Kernel   mailbox.Kernel // the source of time, timers and background work
	Log      *slog.Logger
	Node     string
	Registry func() *actor.PID // the actor that receives writes
	Deps
}

// Deps are the dependencies that only this actor has.
type Deps struct {
	Hub      *journal.Hub  // this node's replica, which is partial on a worker node
	Proxy    ingress.Proxy // controls this node's proxy process
	Peers    ingress.Peers // drains a pod on the proxies of other nodes
	Disabled bool
	Settings table.Settings
	// TrustedServices are the Services whose endpoints are trusted proxies.
	TrustedServices []api.Key
	Network         ingress.PodNetwork
	// HostAddresses returns the host's sorted addresses in the pod ranges. It is nil unless a CNI plugin assigns them.
	HostAddresses func() ([]netip.Addr, error)
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		work := c.Kernel.New()
		return &ingressActor{config: c, work: work, writer: writer.New(c.Registry, work)}
	}
}

type ingressActor struct {
	config     Config
	work       mailbox.Work
	writer     *writer.Writer
	state      *state
	changes    *follow.Changes[journal.Changed]
	watchesAll bool // changes covers every resource of the table, and not only Ingresses
	unwatch    func()
}

// The actor's own messages.
type (
	applied struct {
		result ingress.Applied
		err    error
	}
	proxyLost    struct{}
	retryApply   struct{ timer uint64 }
	retryReport  struct{}
	reserveEnded struct{} // startupReserve has passed
	scanDue      struct{}
	scanned      struct {
		addresses []netip.Addr
		err       error
	}
	drainExpired struct{ id uint64 }
	drainEnded   struct {
		who *actor.PID
		err error
	}
)

// Receive implements [actor.Actor].
func (a *ingressActor) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		a.begin(ctx)
	case follow.Woken:
		a.changes.Read(ctx, m)
	case applied:
		a.run(ctx, a.state.applied(m, a.work.Now()))
	case proxyLost:
		a.run(ctx, a.state.proxyLost(a.work.Now()))
	case retryApply:
		a.state.retryApply(m)
	case ingress.Drain:
		a.run(ctx, a.state.drain(m, ctx.Sender()))
	case drainExpired:
		a.run(ctx, a.state.drainExpired(m.id))
	case drainEnded:
		ctx.Send(m.who, ingress.Drained{Done: m.err == nil})
	case *command.Committed:
		if _, results, err, ok := a.writer.Committed(ctx, m); ok {
			a.run(ctx, a.state.reported(results, err))
		}
	case reserveEnded:
		a.state.proxy.reserved = nil
	case scanned:
		a.run(ctx, a.state.scanned(m))
	case scanDue:
		a.state.host.busy = false
	case retryReport:
		a.state.report.busy = false
	case writer.Retry:
		a.writer.Retry(ctx, m)
	case *actor.DeadLetterResponse:
		a.writer.Unheard(ctx, m)
	case *actor.Stopping, *actor.Restarting:
		a.close()
		return
	default:
		supervise.Unknown(ctx)
		return
	}
	if a.state == nil { // Started panicked, and the restart follows
		return
	}
	// A witness, a server that only votes, serves no ingress. Setting running makes sync stop any proxy.
	if !a.config.Disabled && witness.Is(a.state.ownNode()) { // the Node can arrive after the start
		a.config.Disabled = true
		a.state.disabled = true
		a.state.proxy.running = true
		a.follow(ctx, false)
	}
	// Watch all resources exactly while there is something to serve. Each switch rebuilds the plan, hence the loop.
	for !a.config.Disabled {
		needsAll := !a.state.plan.Empty()
		if a.watchesAll == needsAll {
			break
		}
		a.follow(ctx, needsAll)
	}
	a.run(ctx, a.state.next())
}

func (a *ingressActor) begin(ctx actor.Context) {
	self, root := ctx.Self(), ctx.ActorSystem().Root
	a.unwatch = a.config.Proxy.Watch(func() { root.Send(self, proxyLost{}) })
	a.state = newState(a.config.Node, a.config.Disabled, a.config.Settings, reconcile.Lookup(a.config.Hub), a.nodes)
	a.state.host.watched = a.config.HostAddresses != nil
	// The proxy leaves a port free for a while if a host process had it before the agent started, because after a
	// reboot that process may start later than the agent.
	if len(a.state.proxy.reserved) > 0 {
		a.work.After(ctx, startupReserve, reserveEnded{})
	}
	a.follow(ctx, false)
}

func (a *ingressActor) close() {
	a.work.Cancel()
	if a.changes != nil {
		a.changes.Close()
	}
	if a.unwatch != nil {
		a.unwatch()
	}
}

// follow lists and watches the Ingresses. If all is true, it also watches everything else that the route table depends on.
func (a *ingressActor) follow(ctx actor.Context, all bool) {
	resources := []string{ingressapi.Classes, ingressapi.Ingresses, api.ConfigMaps, nodes}
	switch {
	case a.config.Disabled:
		resources = []string{nodes}
	case all:
		resources = append(slices.Clone(ingress.Resources), nodes)
	}
	if a.changes != nil {
		a.changes.Close()
	}
	a.watchesAll = all
	a.changes = &follow.Changes[journal.Changed]{
		What: "ingresses",
		Begin: func(wake func()) (follow.Source[journal.Changed], func(actor.Context)) {
			return follow.Hub(a.config.Hub, wake, resources...), func(actor.Context) { a.list(resources) }
		},
		Apply: func(_ actor.Context, changes []journal.Changed) {
			for _, c := range changes {
				a.observe(c)
			}
		},
	}
	a.changes.Follow(ctx)
}

// list rebuilds the plan from the current objects.
func (a *ingressActor) list(resources []string) {
	a.state.relist()
	a.state.plan.Trust(a.config.TrustedServices)
	a.state.plan.SetNetwork(a.config.Network)
	snapshot := a.config.Hub.Snapshot()
	for _, resource := range resources {
		for _, r := range snapshot.List(resource, "") {
			a.observe(journal.Changed{New: r})
		}
	}
}

// observe passes a change to the plan. It decodes only the objects whose content the plan needs.
func (a *ingressActor) observe(c journal.Changed) {
	r := cmp.Or(c.New, c.Old)
	switch r.Key.Resource {
	case nodes:
		// The plan reads only the hosts' own addresses in the pod ranges, which nodes report if a CNI plugin assigns
		// them.
		if a.config.Network.CNI {
			a.state.plan.See(r.Key, reconcile.Object(c.New))
		}
	case api.Secrets, api.ConfigMaps, "namespaces":
		a.state.plan.See(r.Key, nil) // the plan needs only the key
	case "pods":
		if slices.Contains(r.Index, api.OnNode(a.config.Node)) {
			a.state.plan.See(r.Key, reconcile.Object(c.New))
		} else {
			// Of another node's pod only the labels matter, because NetworkPolicies select backends by them.
			a.state.plan.SeeLabels(r.Key.Namespace)
		}
	default:
		a.state.plan.See(r.Key, reconcile.Object(c.New))
	}
}

func (a *ingressActor) nodes() []*corev1.Node {
	return reconcile.Objects[*corev1.Node](a.config.Hub.List(nodes, ""))
}

// run executes the state machine's effects.
func (a *ingressActor) run(ctx actor.Context, todo []effect) {
	proxy, peers := a.config.Proxy, a.config.Peers
	for _, e := range todo {
		switch e := e.(type) {
		case applyUpdate:
			a.work.Go(ctx, func(c context.Context) any {
				result, err := proxy.Apply(c, e.update)
				return applied{result, err}
			})
		case stopProxy:
			a.work.Go(ctx, func(c context.Context) any { return applied{err: proxy.Stop(c)} })
		case awaitRequests:
			a.work.Go(ctx, func(c context.Context) any {
				c, cancel := context.WithTimeout(c, ingress.DrainAttempt)
				defer cancel()
				for _, addr := range e.Addrs() {
					err := proxy.Drain(c, addr)
					if err == nil && len(e.nodes) > 0 {
						err = peers.Drain(c, e.nodes, e.UID, addr)
					}
					if err != nil {
						return drainEnded{e.who, err}
					}
				}
				return drainEnded{who: e.who}
			})
		case scanHost:
			scan := a.config.HostAddresses
			a.work.Go(ctx, func(context.Context) any {
				addresses, err := scan()
				return scanned{addresses, err}
			})
		case send:
			ctx.Send(e.to, e.message)
		case commit:
			a.writer.Commit(ctx, e.change)
		case wait:
			a.work.After(ctx, e.delay, e.message)
		case warn:
			a.config.Log.Warn(e.text, slog.String("reason", e.reason))
		}
	}
}
