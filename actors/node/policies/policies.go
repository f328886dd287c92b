// Package policies keeps the node's packet filter in sync with the NetworkPolicies that select
// its pods, in every IP family. A pod worker calls it before starting any container, so a pod never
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
	"github.com/troupe-sh/troupe/actors/kit/step"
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
		p := &policies{config: c, work: work, writer: writer.New(c.Registry, work), state: s}
		p.sync = step.Sync{
			Work: work, Name: "sync network policies", Pass: p.nextStep,
			RetryMin: 100 * time.Millisecond, RetryMax: 10 * time.Second,
		}
		return p
	}
}

type policies struct {
	config  Config
	work    mailbox.Work
	writer  *writer.Writer
	state   *state
	sync    step.Sync
	waiting []isolateRequest // for the next write
	report  report
	changes *follow.Changes[feed.ObjectChange]
	unwatch []func() // empty while there is no policy

	unwatchLinks func() // nil unless the actor binds links
}

// isolateRequest is a pod worker's request to enforce its pod's NetworkPolicies before any container starts.
type isolateRequest struct {
	who *actor.PID
	pod.Isolate
}

// touched reports that another program has changed a table.
type touched struct{}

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
			p.scheduleRecheck(ctx)
		}
	case follow.Woken:
		p.changes.Read(ctx, m)
	case pod.Isolate:
		p.state.isolate(m)
		p.waiting = append(p.waiting, isolateRequest{ctx.Sender(), m})
	case pod.Release:
		p.state.release(m.UID)
	case touched:
		p.state.kernelUnknown = true
	case step.Continuation:
		m.Run(ctx)
	case *command.Committed:
		p.committed(ctx, m)
	case writer.Retry:
		p.writer.Retry(ctx, m)
	case *actor.DeadLetterResponse:
		p.writer.Unheard(ctx, m)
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
	p.enforce(ctx)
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

func (p *policies) scheduleRecheck(ctx actor.Context) {
	step.After(ctx, p.work, "recheck pod interfaces", recheckEvery, func(ctx actor.Context) {
		p.state.recheck()
		p.report.verified = false
		p.scheduleRecheck(ctx)
	})
}

// enforce starts a sync, and replies to the requests that need none.
func (p *policies) enforce(ctx actor.Context) {
	// Without a policy, a failure blocks no pod, so no pod waits for the retry.
	harmlessFailure := !p.state.anyPolicy() && p.sync.Failures() > 0
	if harmlessFailure || !p.state.dependsOnPods() {
		p.reply(ctx, p.takeWaiting(), nil)
	}
	if !p.busy() {
		p.sync.Start(ctx)
	}
}

// busy reports whether a sync is running or backing off.
func (p *policies) busy() bool { return p.sync.Running() || p.sync.Failures() > 0 }

// nextStep starts the next call of a sync, or ends the sync if the kernel has the desired rules.
func (p *policies) nextStep(ctx actor.Context) {
	if p.state.dependsOnPods() && !p.state.podsListed {
		step.Call(ctx, p.work, "list sandboxes", step.CancelAfter(time.Minute), p.config.Runtime.Sandboxes, p.listed)
	} else if due := p.state.links.takeDue(); len(due) > 0 {
		p.inspect(ctx, due)
	} else if change, needed := p.state.takeChange(); needed {
		p.write(ctx, change)
	} else {
		p.reply(ctx, p.takeWaiting(), nil)
		p.sync.Done(ctx, step.NoPoll)
	}
}

func (p *policies) listed(ctx actor.Context, sandboxes []container.Sandbox, err error) {
	if err != nil {
		p.failed(ctx, err)
		return
	}
	pods, _, err := p.config.Feed.Pods()
	if err != nil {
		panic(fmt.Errorf("read the pods of this node: %w", err))
	}
	p.state.adopt(sandboxes, pods)
	for _, request := range p.waiting { // they can be newer than the list
		p.state.addPod(request.Pod, request.Addr, request.Addr6)
	}
	p.nextStep(ctx)
}

func (p *policies) inspect(ctx actor.Context, due []inspection) {
	filter := p.config.Links
	step.Do(ctx, p.work, "inspect pod interfaces", step.ReportAfter(time.Minute), func(c context.Context) []inspection {
		for i, pod := range due {
			due[i].link, due[i].err = filter.Inspect(c, string(pod.uid), pod.addrs)
		}
		return due
	}, func(ctx actor.Context, results []inspection) {
		p.state.links.record(results)
		p.nextStep(ctx)
	})
}

// write applies change, and then replies to the requests that it covers.
func (p *policies) write(ctx actor.Context, change ruleChange) {
	config, covered := p.config, p.takeWaiting()
	write := func(c context.Context) error { return config.write(c, change) }
	step.Do(ctx, p.work, "update policy rules", step.ReportAfter(2*time.Minute), write, func(ctx actor.Context, err error) {
		p.reply(ctx, covered, err)
		if err != nil {
			p.state.kernelUnknown = true
			p.failed(ctx, err)
			return
		}
		p.state.applied = change.desired
		p.sync.Done(ctx, step.NoPoll)
	})
}

// failed replies to all requests, and starts the backoff.
func (p *policies) failed(ctx actor.Context, err error) {
	p.reply(ctx, p.takeWaiting(), err)
	if p.sync.Failures() == 0 {
		p.config.Log.Error("failed to apply network policies", slog.Any("error", err))
	}
	p.sync.Failed(ctx)
}

func (p *policies) takeWaiting() []isolateRequest {
	requests := p.waiting
	p.waiting = nil
	return requests
}

func (p *policies) reply(ctx actor.Context, requests []isolateRequest, err error) {
	for _, request := range requests {
		ctx.Send(request.who, p.state.result(request.Isolate, err))
	}
}

// write changes each table that differs, even if another fails. It runs outside the actor.
func (c Config) write(ctx context.Context, w ruleChange) (err error) {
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
