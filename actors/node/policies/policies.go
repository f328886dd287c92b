// Package policies keeps the node's packet filter in sync with the NetworkPolicies that select
// its pods, in every IP family. A pod's worker calls it before starting any container, so a pod never
// runs without its rules. While the cluster has no NetworkPolicy, the actor watches no pods and
// creates no policy table. With CNI plugins, it also ties each pod's interface to the pod's addresses, and checks that
// its traffic passes the filter. It applies the exemptions from that source check on either network.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     pod.Isolate pod.Release *command.Committed writer.Retry
//	Emits       pod.Isolated to the requester, *command.Commit to the registry
//	On restart  lists the runtime's pods and replaces each table atomically; the kernel keeps filtering meanwhile
package policies

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/policyset"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// recheckEvery is the interval at which the links of CNI plugins are inspected again.
const recheckEvery = 30 * time.Second

// idleResources are those that the actor follows while there is no policy.
var idleResources = []string{api.NetworkPolicies, policyset.ExemptHolder.Resource}

// Config holds the actor's dependencies.
type Config struct {
	Kernel   mailbox.Kernel // provides the clock, timers and background calls; not the Linux kernel
	Log      *slog.Logger
	Node     string
	Registry func() *actor.PID // the actor that commits writes to API objects
	Feed     feed.Feed         // this node's watch stream of API objects
	Runtime  container.Runtime
	Filter   netproxy.Filter     // the IPv4 packet filter
	Filter6  netproxy.Filter     // nil unless the cluster is dual-stack
	Links    netproxy.LinkFilter // nil unless CNI plugins provide the pod network
	Mapping  clusternet.Mapping  // derives a pod's IPv6 address from its IPv4 address; zero with CNI plugins
	Disabled bool                // another program enforces the policies, and the actor only checks source addresses

	// OtherProxy means that another program forwards the traffic of Services.
	OtherProxy bool

	Exemptions netproxy.SourceExemptions // nil if CNI plugins provide the pod network
}

// filters returns the filter of each family.
func (c Config) filters() []netproxy.Filter {
	if c.Filter6 == nil {
		return []netproxy.Filter{c.Filter}
	}
	return []netproxy.Filter{c.Filter, c.Filter6}
}

// mayRewriteSources reports whether a plugin may implement Services in eBPF, as Calico and Cilium can. Their programs
// on a routed link put a Service's address into a pod's replies before nftables sees them, so the source check would
// drop those. Calico attaches its program after the pod's network is ready, so an inspection would miss it.
func (c Config) mayRewriteSources() bool { return c.Disabled && c.OtherProxy }

// New returns the actor's producer.
func New(c Config) actor.Producer {
	scopes := []policyset.Scope{{Node: c.Node}}
	if c.Filter6 != nil {
		scopes = append(scopes, policyset.Scope{Node: c.Node, Family: clusternet.IPv6, Mapping: c.Mapping})
	}
	return func() actor.Actor {
		work := c.Kernel.New()
		s := newState(scopes, c.Links != nil)
		s.bridgedOnly = c.mayRewriteSources()
		return &policies{config: c, work: work, writer: writer.New(c.Registry, work), state: s}
	}
}

type policies struct {
	config  Config
	work    mailbox.Work
	writer  *writer.Writer
	state   *state
	report  report
	changes *follow.Changes[feed.ObjectChange]
	unwatch []func() // empty while there is no policy

	unwatchLinks func() // nil unless the actor binds links
}

// The actor's messages to itself.
type (
	listed struct {
		sandboxes []container.Sandbox
		err       error
	}
	inspected struct{ pods []inspection }
	written   struct {
		rules rules
		err   error
	}
	touched struct{} // another program has changed a table
	rested  struct{} // the failed step can be retried
	recheck struct{}
)

// Receive implements [actor.Actor].
func (p *policies) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		if p.config.Disabled {
			p.follow(ctx, policyset.ExemptHolder.Resource)
		} else {
			p.follow(ctx, idleResources...)
		}
		if p.state.links != nil {
			p.unwatchLinks = watch(ctx, p.config.Links.Watch)
			p.work.After(ctx, recheckEvery, recheck{})
		}
	case follow.Woken:
		p.changes.Read(ctx, m)
	case pod.Isolate:
		p.state.isolate(m, ctx.Sender())
	case pod.Release:
		p.state.release(m.UID)
	case listed:
		p.listed(ctx, m)
	case inspected:
		p.state.inspected(m)
	case written:
		p.apply(ctx, p.state.written(m))
	case touched:
		p.state.kernelUnknown = true
	case rested:
		p.state.busy = false
	case recheck:
		p.state.recheck()
		p.report.verified = false
		p.work.After(ctx, recheckEvery, recheck{})
	case *command.Committed:
		p.committed(ctx, m)
	case writer.Retry:
		p.writer.Retry(ctx, m)
	case *actor.DeadLetterResponse:
		p.writer.Unheard(ctx, m)
	case reportAgain:
		p.report.paused = false
	case *actor.Stopping, *actor.Restarting:
		p.work.Cancel()
		p.close()
		if p.unwatchLinks != nil {
			p.unwatchLinks()
			p.unwatchLinks = nil
		}
		return
	default:
		supervise.Unknown(ctx)
		return
	}
	p.adjustWatches(ctx)
	p.apply(ctx, p.state.next())
	p.publish(ctx)
}

// adjustWatches follows pods, nodes and the policy tables while there is a policy, and only then.
func (p *policies) adjustWatches(ctx actor.Context) {
	// This loops because follow lists the objects again, which can change anyPolicy.
	watching := func() bool { return len(p.unwatch) > 0 }
	for p.state.anyPolicy() != watching() {
		p.close()
		if !p.state.anyPolicy() {
			p.follow(ctx, idleResources...)
			continue
		}
		for _, filter := range p.config.filters() {
			p.unwatch = append(p.unwatch, watch(ctx, filter.Watch))
		}
		p.state.recheck()
		p.follow(ctx, policyset.Resources...)
	}
}

// watch sends touched to the actor whenever another program changes a table.
func watch(ctx actor.Context, start func(changed func()) (stop func(), err error)) (stop func()) {
	self, root := ctx.Self(), ctx.ActorSystem().Root
	stop, err := start(func() { root.Send(self, touched{}) })
	if err != nil {
		panic(err)
	}
	return stop
}

func (p *policies) follow(ctx actor.Context, resources ...string) {
	p.changes = follow.Objects(p.config.Feed, "network policies",
		func(_ actor.Context, all []api.Object, _ uint64) {
			p.state.reset()
			for _, o := range all {
				p.state.observe(api.KeyOf(o), o)
			}
		},
		func(_ actor.Context, changes []feed.ObjectChange) {
			for _, c := range changes {
				p.state.observe(c.Key, c.Object)
			}
		}, resources...)
	p.changes.Follow(ctx)
}

func (p *policies) close() {
	if p.changes != nil {
		p.changes.Close()
	}
	for _, stop := range p.unwatch {
		stop()
	}
	p.unwatch = nil
}

func (p *policies) listed(ctx actor.Context, m listed) {
	pods, _, err := p.config.Feed.Pods()
	if err != nil {
		panic(fmt.Errorf("read the pods of this node: %w", err))
	}
	p.apply(ctx, p.state.listed(m, pods))
}

// apply executes the state machine's effects.
func (p *policies) apply(ctx actor.Context, todo []effect) {
	c := p.config
	for _, e := range todo {
		switch e := e.(type) {
		case listSandboxes:
			p.work.Go(ctx, func(ctx context.Context) any {
				all, err := c.Runtime.Sandboxes(ctx)
				return listed{all, err}
			})
		case inspect:
			p.work.Go(ctx, func(ctx context.Context) any {
				for i, pod := range e.pods {
					e.pods[i].link, e.pods[i].err = c.Links.Inspect(ctx, string(pod.uid), pod.addrs)
				}
				return inspected(e)
			})
		case write:
			p.work.Go(ctx, func(ctx context.Context) any { return written{e.desired, c.write(ctx, e)} })
		case reply:
			ctx.Send(e.who, e.result)
		case retryLater:
			if e.first {
				c.Log.Error("failed to apply network policies", slog.Any("error", e.err))
			}
			p.work.After(ctx, e.delay, rested{})
		}
	}
}

// write changes each table that differs, even if another fails. It runs outside the actor.
func (c Config) write(ctx context.Context, w write) (err error) {
	for f, filter := range c.filters() {
		if w.replace || w.current.tables[f] != w.desired.tables[f] {
			err = errors.Join(err, filter.Change(ctx, w.current.tables[f], w.desired.tables[f]))
		}
	}
	if c.Links != nil && (w.replace || !slices.Equal(w.current.links, w.desired.links)) {
		err = errors.Join(err, c.Links.Bind(ctx, w.desired.links))
	}
	if c.Exemptions != nil && (w.replace || !slices.Equal(w.current.exempt, w.desired.exempt)) {
		err = errors.Join(err, c.Exemptions.Exempt(ctx, w.desired.exempt))
	}
	return err
}
