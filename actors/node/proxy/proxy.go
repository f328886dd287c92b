// Package proxy maintains the nftables tables that forward Service traffic on this node, one for
// each IP family. It watches Services and EndpointSlices, has one child actor per Service compute the
// rules, and applies each table's changes in one transaction. A pod's worker has it withdraw the pod
// from the tables before the pod terminates. If another program forwards Service traffic, it watches no Services.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     netproxy.Hello netproxy.Computed pod.Withdraw netproxy.AskConnections supervise.Suspended
//	Emits       netproxy.Work to its children; pod.Withdrawn and netproxy.Connections to the requester
//	On restart  its children stop; it reads the Services and the kernel's table again and applies the difference; the kernel keeps forwarding meanwhile
package proxy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/dnsport"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Config holds the actor's dependencies.
type Config struct {
	Kernel mailbox.Kernel
	Log    *slog.Logger
	Feed   follow.Feed
	Table  netproxy.Table
	Checks netproxy.HealthChecks // nil: health check node ports are not served
	Sites  netproxy.Sites        // nil: all nodes are at one site
	Env    ruleset.Env
	// Table6 and Env6 are the same for IPv6. Table6 is nil unless the cluster is dual-stack.
	Table6  netproxy.Table
	Env6    ruleset.Env
	Service actor.Producer // servicerules.New(…)
	// Others delays pod.Withdrawn, so that other nodes can also remove the pod from their rules. It is 0 on a single
	// node.
	Others time.Duration
	// ClusterDNSPort takes Env.OtherPolicies from [dnsport.Annotation].
	ClusterDNSPort bool
}

// resources returns what the actor watches.
func (c Config) resources() (all []string) {
	if !c.Env.OtherProxy {
		all = []string{nodes, services, endpointSlices}
	}
	if c.ClusterDNSPort {
		all = append(all, dnsport.Holder.Resource)
	}
	return all
}

// New returns the actor's producer. Spawn it as a supervise.Family.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		tables, envs := []netproxy.Table{c.Table}, []ruleset.Env{c.Env}
		if c.Table6 != nil {
			tables = append(tables, c.Table6)
			envs = append(envs, c.Env6)
		}
		p := &proxy{
			config: c, work: c.Kernel.New(), state: newState(envs, c.Others), tables: tables, failing: make([]bool, len(tables)),
			children: map[string]*actor.PID{}, names: map[string]string{}, rates: rates{},
		}
		p.services = follow.Objects(c.Feed, "services",
			func(ctx actor.Context, all []api.Object, _ uint64) { p.apply(ctx, p.state.replaceAll(all)) },
			func(ctx actor.Context, changes []feed.ObjectChange) { p.apply(ctx, p.state.applyChanges(changes)) },
			c.resources()...)
		return p
	}
}

type proxy struct {
	config   Config
	work     mailbox.Work
	state    *state
	services *follow.Changes[feed.ObjectChange]
	tables   []netproxy.Table // by family
	unwatch  []func()
	children map[string]*actor.PID // by the service's name
	names    map[string]string     // of services, by the child's PID
	rates    rates                 // of the Services that clients have queried
	failing  []bool                // by family: the last read or change has failed
}

// The actor's internal messages.
type (
	touched struct{ family clusternet.Family } // another program has changed the table
	look    struct{ family clusternet.Family } // a read of the table is due
	settled struct{ answers []effect }         // Config.Others has elapsed
	late    struct{}                           // stop waiting for Services that have not responded
	seen    struct {                           // the result of reading a table
		family clusternet.Family
		rules  ruleset.Rules
		err    error
	}
	changed struct { // the result of writing a table
		family clusternet.Family
		err    error
	}
	counted struct { // the result of reading the connection counters
		who    *actor.PID
		counts map[string]map[string]uint64 // by Service, then by family and chain
		err    error
	}
	sitesChanged struct{ sites mesh.Sites }
)

// Receive implements [actor.Actor].
func (p *proxy) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		p.begin(ctx)
	case follow.Woken:
		p.services.Read(ctx, m)
	case netproxy.Hello:
		p.apply(ctx, p.state.hello(p.senderName(ctx)))
	case netproxy.Computed:
		p.apply(ctx, p.state.computed(p.senderName(ctx), m))
	case supervise.Suspended:
		p.apply(ctx, p.state.suspended(p.names[m.Child.Id]))
	case pod.Withdraw:
		p.apply(ctx, p.state.withdraw(m.UID, ctx.Sender()))
	case netproxy.AskConnections:
		p.count(ctx, m.Services)
	case counted:
		ctx.Send(m.who, netproxy.Connections{Of: p.rates.update(m.counts, p.work.Now()), Err: m.err})
	case sitesChanged:
		p.apply(ctx, p.state.setSites(m.sites))
	case touched:
		p.apply(ctx, p.state.tables[m.family].markStale())
	case look:
		p.apply(ctx, p.state.tables[m.family].startScheduledRead())
	case settled:
		p.apply(ctx, m.answers)
	case late:
		p.apply(ctx, p.state.loadTimedOut())
	case seen:
		p.logResult(m.family, "failed to read the nftables rules for Services", m.err)
		p.apply(ctx, p.state.readDone(m))
	case changed:
		p.logResult(m.family, "failed to update the nftables rules for Services", m.err)
		p.apply(ctx, p.state.writeDone(m))
	case *actor.Terminated:
		p.childTerminated(ctx, m.Who)
	case *actor.Stopping, *actor.Restarting:
		p.close(ctx)
	default:
		supervise.Unknown(ctx)
	}
}

// count reads the Services' connection counters from the kernel.
func (p *proxy) count(ctx actor.Context, services []string) {
	who := ctx.Sender()
	if who == nil {
		return
	}
	owners := make([]map[string]string, len(p.tables)) // for each family, the Service that owns each chain
	for f := range owners {
		owners[f] = p.state.counterChains(clusternet.Family(f), services)
	}
	p.work.Go(ctx, func(c context.Context) any {
		result := counted{who: who, counts: map[string]map[string]uint64{}}
		for f, owner := range owners {
			if len(owner) == 0 {
				continue
			}
			counts, err := p.tables[f].Count(c, slices.Sorted(maps.Keys(owner)))
			result.err = errors.Join(result.err, err)
			for chain, n := range counts {
				service := owner[chain]
				if result.counts[service] == nil {
					result.counts[service] = map[string]uint64{}
				}
				familyAndChain := fmt.Sprint(f, chain) // both tables can have a chain of this name
				result.counts[service][familyAndChain] = n
			}
		}
		return result
	})
}

func (p *proxy) close(ctx actor.Context) {
	// Stop serving all health checks, because the next instance would miss Services that are deleted meanwhile.
	for name := range p.state.services {
		p.apply(ctx, p.state.setHealthCheck(name, ruleset.HealthCheck{}))
	}
	p.names = nil // children that stop now stop with their parent
	p.work.Cancel()
	p.services.Close()
	for _, stop := range p.unwatch {
		stop()
	}
}

// begin watches the tables before reading them, so that no change is missed.
func (p *proxy) begin(ctx actor.Context) {
	self, root := ctx.Self(), ctx.ActorSystem().Root
	for f, table := range p.tables {
		stop, err := table.Watch(func() { root.Send(self, touched{clusternet.Family(f)}) })
		if err != nil {
			panic(err)
		}
		p.unwatch = append(p.unwatch, stop)
	}
	if p.config.Sites != nil {
		p.unwatch = append(p.unwatch, p.config.Sites.WatchSites(func(s mesh.Sites) { root.Send(self, sitesChanged{s}) }))
	}
	p.apply(ctx, p.state.begin())
	if len(p.config.resources()) > 0 {
		p.services.Follow(ctx)
	}
}

// senderName returns the Service whose actor sent the current message.
func (p *proxy) senderName(ctx actor.Context) string {
	if ctx.Sender() == nil {
		return ""
	}
	return p.names[ctx.Sender().Id]
}

// logResult logs a table's first failure, its recovery, and every conflict.
func (p *proxy) logResult(f clusternet.Family, what string, err error) {
	family := slog.String("family", f.String())
	switch {
	case errors.Is(err, netproxy.ErrDiffers):
		p.config.Log.Warn(what, family, slog.Any("error", err))
	case err != nil && !p.failing[f]:
		p.config.Log.Error(what, family, slog.Any("error", err))
		p.failing[f] = true
	case err == nil && p.failing[f]:
		p.config.Log.Info("updates of the nftables rules for Services recovered", family)
		p.failing[f] = false
	}
}

// apply executes the state machine's effects.
func (p *proxy) apply(ctx actor.Context, todo []effect) {
	for _, e := range todo {
		switch e := e.(type) {
		case spawn:
			p.spawn(ctx, e.name)
		case stopChild:
			ctx.Stop(p.children[e.name])
		case requestRules:
			ctx.Request(p.children[e.name], e.work)
		case serveHealthCheck:
			if p.config.Checks != nil {
				p.config.Checks.Set(e.name, e.config)
			}
		case read:
			p.work.Go(ctx, func(c context.Context) any {
				r, err := p.tables[e.family].Read(c)
				return seen{e.family, r, err}
			})
		case write:
			p.work.Go(ctx, func(c context.Context) any { return changed{e.family, p.write(c, p.tables[e.family], e.change)} })
		case confirmWithdrawal:
			ctx.Send(e.who, pod.Withdrawn{UID: e.uid})
		case logWarning:
			p.config.Log.Warn(e.text, slog.String("service", e.service), slog.Any("error", e.err))
		case logDNSPort:
			p.config.Log.Warn("the CNI plugin's egress policies see cluster DNS at port 7453: allow port 53 in them, then set --cni-standard-dns-port")
		case logRepair:
			p.config.Log.Warn("another process changed the nftables rules for Services, restoring them",
				slog.String("family", e.family.String()), slog.Int("chains", e.chains), slog.Int("elements", e.elements))
		case wait:
			p.work.After(ctx, e.delay, e.message)
		}
	}
}

// write changes the table, and then deletes stale conntrack entries. It runs outside the actor.
func (p *proxy) write(ctx context.Context, table netproxy.Table, c ruleset.Change) error {
	if err := table.Change(ctx, c); err != nil {
		return err
	}
	if err := table.Cut(ctx, c.Flows); err != nil {
		// The entries expire once they are idle.
		p.config.Log.Warn("failed to delete stale conntrack entries", slog.Any("error", err))
	}
	return nil
}

func (p *proxy) spawn(ctx actor.Context, name string) {
	pid, err := supervise.Spawn(ctx, supervise.Leaf(actorName(name), "computes one Service's rules", p.config.Service))
	if err != nil {
		panic(fmt.Errorf("start the actor of service %s: %w", name, err))
	}
	p.children[name] = pid
	p.names[pid.Id] = name
}

func (p *proxy) childTerminated(ctx actor.Context, pid *actor.PID) {
	name, ok := p.names[pid.Id]
	if !ok {
		return
	}
	delete(p.names, pid.Id)
	delete(p.children, name)
	p.apply(ctx, p.state.actorStopped(name))
}
