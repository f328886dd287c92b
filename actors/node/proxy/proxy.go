// Package proxy maintains the nftables tables that forward Service traffic on this node, one for
// each IP family. It watches Services and EndpointSlices, has one child actor per Service compute the
// rules, and applies each table's changes in one transaction. A pod worker has it withdraw the pod
// from the tables before the pod terminates. It also ends the connections to dead pods of lost nodes.
// If another program forwards Service traffic, it watches no Services.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     netproxy.Hello netproxy.Computed pod.Withdraw netproxy.AskConnections supervise.Suspended
//	Emits       netproxy.Work to its children; pod.Withdrawn and netproxy.Connections to the requester
//	On restart  its children stop; it reads the Services and the kernel's table again and applies the difference; the kernel keeps forwarding meanwhile
package proxy

import (
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/children"
	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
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

// loadWait is how long the first tables wait for Services that do not respond.
const loadWait = 5 * time.Second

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
	Connections    Connections // nil: connections to lost nodes are never ended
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
		p := &proxy{config: c, work: c.Kernel.New(), state: newState(c.Env.Node), rates: rates{}, withdrawals: map[types.UID][]*actor.PID{}}
		p.addTable(c.Table, c.Env)
		if c.Table6 != nil {
			p.addTable(c.Table6, c.Env6)
		}
		p.failover = p.newFailover()
		p.services = follow.Objects(c.Feed, "services", p.objectsListed, p.objectsChanged, c.resources()...)
		return p
	}
}

type proxy struct {
	config   Config
	work     mailbox.Work
	state    *state
	services *follow.Changes[feed.ObjectChange]
	tables   []*table // by family
	failover *failover
	unwatch  []func()
	children children.Table[string] // by the Service's namespace/name
	rates    rates                  // of the Services that clients have queried

	withdrawals     map[types.UID][]*actor.PID // the actors that wait until no rule leads to a pod
	loadTimedOut    bool                       // the first write no longer waits for pending Services
	warnedOfDNSPort bool                       // the log already says that a plugin's policies see port 7453
}

// The notifications from the actor's watches.
type (
	touched      struct{ family clusternet.Family } // another program has changed the table
	sitesChanged struct{ sites mesh.Sites }
)

// Receive implements [actor.Actor].
func (p *proxy) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		p.begin(ctx)
	case follow.Woken:
		p.services.Read(ctx, m)
	case step.Continuation:
		m.Run(ctx)
	case netproxy.Hello:
		p.hello(ctx, p.children.Sender(ctx))
	case netproxy.Computed:
		p.computed(ctx, p.children.Sender(ctx), m)
	case pod.Withdraw:
		p.withdraw(ctx, m.UID)
	case netproxy.AskConnections:
		p.count(ctx, m.Services)
	case sitesChanged:
		p.setSites(ctx, m.sites)
	case touched:
		p.tables[m.family].markStale(ctx)
	case supervise.Suspended:
		p.childSuspended(ctx, m.Child)
	case *actor.Terminated:
		p.childTerminated(ctx, m.Who)
	case *actor.Stopping, *actor.Restarting:
		p.close()
	default:
		supervise.Unknown(ctx)
	}
}

func (p *proxy) close() {
	// Stop serving all health checks, because the next instance would miss Services that are deleted meanwhile.
	for name := range p.state.services {
		p.setHealthCheck(name, ruleset.HealthCheck{})
	}
	p.children.Close()
	p.work.Cancel()
	p.services.Close()
	for _, stop := range p.unwatch {
		stop()
	}
}

// begin watches the tables before reading them, so that no change is missed.
func (p *proxy) begin(ctx actor.Context) {
	self, root := ctx.Self(), ctx.ActorSystem().Root
	for f, t := range p.tables {
		stop, err := t.kernel.Watch(func() { root.Send(self, touched{clusternet.Family(f)}) })
		if err != nil {
			panic(err)
		}
		p.unwatch = append(p.unwatch, stop)
	}
	if p.config.Sites != nil {
		p.unwatch = append(p.unwatch, p.config.Sites.WatchSites(func(s mesh.Sites) { root.Send(self, sitesChanged{s}) }))
	}
	for _, t := range p.tables {
		t.read(ctx)
	}
	step.After(ctx, p.work, "stop waiting for Services", loadWait, func(ctx actor.Context) {
		p.loadTimedOut = true
		p.flush(ctx)
	})
	if len(p.config.resources()) > 0 {
		p.services.Follow(ctx)
	}
}

func (p *proxy) objectsListed(ctx actor.Context, all []api.Object, _ uint64) {
	p.objectsChanged(ctx, p.state.changesTo(all))
}

func (p *proxy) objectsChanged(ctx actor.Context, changes []feed.ObjectChange) {
	p.trackDNSPort(changes)
	p.failover.observe(ctx, changes)
	for _, name := range p.state.applyChanges(changes) {
		p.recompute(ctx, name)
	}
	p.flush(ctx)
}

// flush writes the pending changes. If a table turns out to be in sync, it confirms the completed withdrawals.
func (p *proxy) flush(ctx actor.Context) {
	servicesLoaded := p.loadTimedOut || len(p.state.pending) == 0
	anySynced := false
	for _, t := range p.tables {
		synced := t.flush(ctx, servicesLoaded)
		anySynced = anySynced || synced
	}
	if anySynced {
		p.confirmWithdrawals(ctx, p.config.Others)
	}
}

// afterTableCall follows each read or write of a table.
func (p *proxy) afterTableCall(ctx actor.Context) {
	p.confirmWithdrawals(ctx, p.config.Others)
	p.flush(ctx)
}

// withdraw replies once no rule routes to the pod, except as a terminating endpoint.
func (p *proxy) withdraw(ctx actor.Context, uid types.UID) {
	who := ctx.Sender()
	if who == nil {
		return
	}
	if p.config.Env.OtherProxy { // another program forwards Service traffic
		ctx.Send(who, pod.Withdrawn{UID: uid})
		return
	}
	p.withdrawals[uid] = append(p.withdrawals[uid], who)
	p.confirmWithdrawals(ctx, 0)
}

// confirmWithdrawals replies, after a delay, to the withdrawals of pods to which no rule routes.
func (p *proxy) confirmWithdrawals(ctx actor.Context, delay time.Duration) {
	for _, uid := range slices.Sorted(maps.Keys(p.withdrawals)) {
		inTable := slices.ContainsFunc(p.tables, func(t *table) bool { return t.delaysTermination(uid) })
		if inTable || p.state.inPendingRules(uid) {
			continue
		}
		requesters := p.withdrawals[uid]
		delete(p.withdrawals, uid)
		confirm := func(ctx actor.Context) {
			for _, who := range requesters {
				ctx.Send(who, pod.Withdrawn{UID: uid})
			}
		}
		if delay > 0 {
			step.After(ctx, p.work, "confirm pod withdrawal", delay, confirm)
		} else {
			confirm(ctx)
		}
	}
}
