// Package proxy maintains the nftables table that forwards Service traffic on this node. It
// watches Services and EndpointSlices, has one child actor per Service compute the rules, and
// applies the changes in one transaction. A pod's worker has it withdraw the pod from the
// table before the pod terminates.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     netproxy.Hello netproxy.Computed pod.Withdraw netproxy.AskConnections
//	Emits       netproxy.Work to its children; pod.Withdrawn and netproxy.Connections to the requester
//	On restart  its children stop; it reads the Services and the kernel's table again and applies the difference; the kernel keeps forwarding meanwhile
package proxy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Config is what the actor needs.
type Config struct {
	Kernel  mailbox.Kernel
	Log     *slog.Logger
	Feed    follow.Feed
	Table   netproxy.Table
	Checks  netproxy.HealthChecks // nil: nobody asks
	Env     ruleset.Env
	Service actor.Producer // servicerules.New(…)
	// Others is how long other machines have to let go of a pod as well, before who
	// waits for that is told; 0: there are none.
	Others time.Duration
}

// New returns what spawns the actor. Spawn it as a supervise.Family.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		p := &proxy{
			config: c, work: c.Kernel.New(), state: newState(c.Env, c.Others),
			children: map[string]*actor.PID{}, names: map[string]string{}, rates: rates{},
		}
		p.services = follow.Objects(c.Feed, "services",
			func(ctx actor.Context, all []api.Object, _ uint64) { p.apply(ctx, p.state.all(all)) },
			func(ctx actor.Context, changes []feed.ObjectChange) { p.apply(ctx, p.state.follow(changes)) },
			nodes, services, endpointSlices)
		return p
	}
}

type proxy struct {
	config   Config
	work     mailbox.Work
	state    *state
	services *follow.Changes[feed.ObjectChange]
	unwatch  func()
	children map[string]*actor.PID // by the service's name
	names    map[string]string     // of services, by the child's PID
	rates    rates                 // of services that somebody looks at
	failing  bool                  // the table could not be read or changed last time
}

// What the actor tells itself.
type (
	touched struct{}                   // somebody else has changed the table
	look    struct{}                   // it is time to look at the table
	settled struct{ answers []effect } // the other machines have had their time
	late    struct{}                   // who has not answered by now is not waited for
	seen    struct {
		rules ruleset.Rules
		err   error
	}
	changed struct{ err error }
	counted struct {
		who    *actor.PID
		counts map[string]map[string]uint64 // by service and chain
		err    error
	}
)

// Receive implements [actor.Actor].
func (p *proxy) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		p.begin(ctx)
	case follow.Woken:
		p.services.Read(ctx, m)
	case netproxy.Hello:
		p.apply(ctx, p.state.hello(p.name(ctx)))
	case netproxy.Computed:
		p.apply(ctx, p.state.computed(p.name(ctx), m))
	case pod.Withdraw:
		p.apply(ctx, p.state.withdraw(m.UID, ctx.Sender()))
	case netproxy.AskConnections:
		p.count(ctx, m.Services)
	case counted:
		ctx.Send(m.who, netproxy.Connections{Of: p.rates.seen(m.counts, p.work.Now()), Err: m.err})
	case touched:
		p.apply(ctx, p.state.touched())
	case look:
		p.apply(ctx, p.state.look())
	case settled:
		p.apply(ctx, m.answers)
	case late:
		p.apply(ctx, p.state.late())
	case seen:
		p.reach("failed to read the nftables rules for Services", m.err)
		p.apply(ctx, p.state.seen(m))
	case changed:
		p.reach("failed to update the nftables rules for Services", m.err)
		p.apply(ctx, p.state.changed(m.err))
	case *actor.Terminated:
		p.ended(ctx, m.Who)
	case *actor.Stopping, *actor.Restarting:
		p.close(ctx)
	default:
		supervise.Unknown(ctx)
	}
}

// count asks the kernel how many connections services have had.
func (p *proxy) count(ctx actor.Context, services []string) {
	who, table := ctx.Sender(), p.config.Table
	if who == nil {
		return
	}
	of := map[string]string{} // chains' services
	var chains []string
	for _, name := range services {
		for _, chain := range p.state.counting(name) {
			of[chain] = name
			chains = append(chains, chain)
		}
	}
	p.work.Go(ctx, func(c context.Context) any {
		n, err := table.Count(c, chains)
		counts := map[string]map[string]uint64{}
		for chain, n := range n {
			if counts[of[chain]] == nil {
				counts[of[chain]] = map[string]uint64{}
			}
			counts[of[chain]][chain] = n
		}
		return counted{who, counts, err}
	})
}

func (p *proxy) close(ctx actor.Context) {
	for name := range p.state.services { // the next life would not know of those that go meanwhile
		p.apply(ctx, p.state.check(name, ruleset.HealthCheck{}))
	}
	p.names = nil // children that stop now stop with their parent
	p.work.Cancel()
	p.services.Close()
	if p.unwatch != nil {
		p.unwatch()
	}
}

// begin listens to the kernel before it looks, so that nothing falls between.
func (p *proxy) begin(ctx actor.Context) {
	self, root := ctx.Self(), ctx.ActorSystem().Root
	var err error
	if p.unwatch, err = p.config.Table.Watch(func() { root.Send(self, touched{}) }); err != nil {
		panic(err)
	}
	p.apply(ctx, p.state.begin())
	p.services.Follow(ctx)
}

// name is the service whose actor sent the message.
func (p *proxy) name(ctx actor.Context) string {
	if ctx.Sender() == nil {
		return ""
	}
	return p.names[ctx.Sender().Id]
}

// reach logs when the table cannot be had, and when it can be again.
func (p *proxy) reach(what string, err error) {
	switch {
	case errors.Is(err, netproxy.ErrDiffers):
		p.config.Log.Warn(what, slog.Any("error", err))
	case err != nil && !p.failing:
		p.config.Log.Error(what, slog.Any("error", err))
		p.failing = true
	case err == nil && p.failing:
		p.config.Log.Info("updates of the nftables rules for Services recovered")
		p.failing = false
	}
}

// apply carries out what the state machine decided.
func (p *proxy) apply(ctx actor.Context, todo []effect) {
	table := p.config.Table
	for _, e := range todo {
		switch e := e.(type) {
		case spawn:
			p.spawn(ctx, e.name)
		case end:
			ctx.Stop(p.children[e.name])
		case tell:
			ctx.Request(p.children[e.name], e.work)
		case check:
			if p.config.Checks != nil {
				p.config.Checks.Set(e.name, e.is)
			}
		case read:
			p.work.Go(ctx, func(c context.Context) any {
				r, err := table.Read(c)
				return seen{r, err}
			})
		case write:
			p.work.Go(ctx, func(c context.Context) any { return changed{p.write(c, e.change)} })
		case answer:
			ctx.Send(e.who, pod.Withdrawn{UID: e.uid})
		case note:
			p.config.Log.Warn(e.text, slog.String("service", e.service), slog.Any("error", e.err))
		case repaired:
			p.config.Log.Warn("another process changed the nftables rules for Services, restoring them",
				slog.Int("chains", e.chains), slog.Int("elements", e.elements))
		case wait:
			p.work.After(ctx, e.delay, e.message)
		}
	}
}

// write changes the table, and then lets go of flows that it leaves behind. It
// runs off the mailbox.
func (p *proxy) write(ctx context.Context, c ruleset.Change) error {
	if err := p.config.Table.Change(ctx, c); err != nil {
		return err
	}
	if err := p.config.Table.Cut(ctx, c.Flows); err != nil {
		// They end by themselves once their clients have been silent for a while.
		p.config.Log.Warn("failed to delete stale conntrack entries", slog.Any("error", err))
	}
	return nil
}

func (p *proxy) spawn(ctx actor.Context, name string) {
	pid, err := supervise.Spawn(ctx, supervise.Leaf(actorName(name), "computes one Service's rules", p.config.Service))
	if err != nil {
		panic(fmt.Errorf("start the actor of service %s: %w", name, err))
	}
	p.children[name], p.names[pid.Id] = pid, name
}

func (p *proxy) ended(ctx actor.Context, pid *actor.PID) {
	name, ok := p.names[pid.Id]
	if !ok {
		return
	}
	delete(p.names, pid.Id)
	delete(p.children, name)
	p.apply(ctx, p.state.ended(name))
}
