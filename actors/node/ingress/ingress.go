// Package ingress keeps this node's ingress proxy in sync with the Ingresses, and reports the
// proxy's status on the Node object. A pod worker calls it to wait for the requests that are in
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
	"log/slog"
	"net/netip"
	"slices"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/annotation"
	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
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
		a := &ingressActor{config: c, work: work, writer: writer.New(c.Registry, work)}
		a.annotation = annotation.Publisher{Work: work, Writer: a.writer, Key: ingressapi.NodeAnnotation, RetryMin: retryMin, RetryMax: retryMax}
		return a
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

	retry      step.Timer             // for the next update after a failure, or while a port is in use
	status     *ingressapi.NodeStatus // nil before the first update has ended
	annotation annotation.Publisher
	drains     []*drainRequest
	host       hostState
}

// proxyLost reports that the proxy has exited.
type proxyLost struct{}

// Receive implements [actor.Actor].
func (a *ingressActor) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		a.begin(ctx)
	case follow.Woken:
		a.changes.Read(ctx, m)
	case step.Continuation:
		m.Run(ctx)
	case proxyLost:
		a.warn("the ingress proxy exited, restarting it", "its control connection closed")
		a.retryAfter(ctx, a.state.proxy.failed(a.work.Now()))
	case ingress.Drain:
		a.drain(ctx, m)
	case *command.Committed:
		if err := a.annotation.Committed(ctx, m); err != nil {
			a.warn("failed to report the ingress status", err.Error())
		}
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
	a.adjustWatches(ctx)
	// Drains are checked before syncProxy, because a new update blocks them, and after it, because it flushes the plan.
	a.releaseDrains(ctx)
	a.syncProxy(ctx)
	a.releaseDrains(ctx)
	a.scan(ctx)
	a.writeStatus(ctx)
}

func (a *ingressActor) adjustWatches(ctx actor.Context) {
	// A witness, a server that only votes, serves no ingress. Setting running makes syncProxy stop any proxy.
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
}

func (a *ingressActor) begin(ctx actor.Context) {
	self, root := ctx.Self(), ctx.ActorSystem().Root
	a.unwatch = a.config.Proxy.Watch(func() { root.Send(self, proxyLost{}) })
	a.state = newState(a.config.Node, a.config.Disabled, a.config.Settings, a.config.Hub)
	// The proxy leaves a port free for a while if a host process had it before the agent started, because after a
	// reboot that process may start later than the agent.
	if len(a.state.proxy.reserved) > 0 {
		step.After(ctx, a.work, "end port reservation", startupReserve, func(actor.Context) { a.state.proxy.reserved = nil })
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
		// With a CNI plugin, the plan reads the hosts' own addresses in the pod ranges.
		if a.config.Network.CNI {
			a.state.plan.See(r.Key, journal.MustDecode[api.Object](c.New))
		} else {
			a.state.plan.SeeTaints(r.Key.Name, journal.DecodeOrSkip[*corev1.Node](c.New))
		}
	case api.Secrets, api.ConfigMaps, "namespaces":
		a.state.plan.See(r.Key, nil) // the plan needs only the key
	case "pods":
		if slices.Contains(r.Index, api.OnNode(a.config.Node)) {
			a.state.plan.See(r.Key, journal.MustDecode[api.Object](c.New))
		} else {
			// Of another node's pod only the labels matter, because NetworkPolicies select backends by them.
			a.state.plan.SeeLabels(r.Key.Namespace)
		}
	default:
		a.state.plan.See(r.Key, journal.MustDecode[api.Object](c.New))
	}
}

func (a *ingressActor) warn(text, reason string) {
	a.config.Log.Warn(text, slog.String("reason", reason))
}
