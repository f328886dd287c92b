// Package sleep is the node's part of scale to zero. It holds (queues) new connections to sleeping Services,
// whose workloads have no pods, and reports on the Node object which of the Services that can sleep are in
// use. While no Service can sleep, it opens no queue and sets no timer.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     hold.Packet *command.Committed writer.Retry
//	Emits       *command.Commit to the registry
//	On restart  the kernel drops the held packets, and their clients repeat them
package sleep

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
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
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/hold"
)

// Config holds the actor's dependencies.
type Config struct {
	Kernel   mailbox.Kernel // provides the clock, timers and background calls; not the Linux kernel
	Log      *slog.Logger
	Registry func() *actor.PID // the actor that commits writes to API objects
	Feed     feed.Feed         // this node's watch stream of API objects
	// Public is the node's address. Private, if valid, is where traffic to Public arrives behind NAT.
	Public, Private netip.Addr
	// Table6 is the IPv6 counterpart of [Deps.Table]; nil unless the cluster is dual-stack.
	Table6 *hold.Table
	Deps
}

// Deps are the dependencies that only this actor has.
type Deps struct {
	Table   *hold.Table // must be the table that the proxy actor writes
	Packets hold.Kernel // the Linux kernel's packet queue and conntrack table
	// Ingress returns how long each backend of the ingress has been idle. It may be nil.
	Ingress func(context.Context) (map[string]time.Duration, error)
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		work := c.Kernel.New()
		families, tables := []clusternet.Family{clusternet.IPv4}, []*hold.Table{c.Table}
		if c.Table6 != nil {
			families = append(families, clusternet.IPv6)
			tables = append(tables, c.Table6)
		}
		holds := func(chain holdChain) bool { return tables[chain.family].Holds(chain.name) }
		a := &sleepActor{config: c, tables: tables, work: work, writer: writer.New(c.Registry, work), state: newState(families, holds, c.Public, c.Private)}
		a.services = follow.Objects(c.Feed, "services",
			func(_ actor.Context, all []api.Object, _ uint64) { a.state.relist(all, work.Now()) },
			func(_ actor.Context, changes []feed.ObjectChange) {
				for _, change := range changes {
					a.state.observe(change.Key, change.Object, work.Now())
				}
			}, "services")
		return a
	}
}

type sleepActor struct {
	config    Config
	tables    []*hold.Table // by family
	work      mailbox.Work
	writer    *writer.Writer
	state     *state
	services  *follow.Changes[feed.ObjectChange]
	node      feed.NodeWatch
	queue     hold.Queue // nil: not listening
	stopTimer context.CancelFunc
}

// The actor's own messages.
type (
	nodeChanged  struct{}
	rulesChanged struct{}
	timerFired   struct{}
	retryReport  struct{}
)

// Receive implements [actor.Actor].
func (a *sleepActor) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		a.begin(ctx)
	case follow.Woken:
		a.services.Read(ctx, m)
	case nodeChanged:
		a.readNode(ctx)
	case hold.Packet:
		a.run(ctx, a.state.holdPacket(m, a.work.Now()))
	case rulesChanged:
		a.run(ctx, a.state.release(a.work.Now()))
	case timerFired:
		a.run(ctx, a.state.tick(a.work.Now()))
	case sampled:
		a.run(ctx, a.state.sampled(m, a.work.Now()))
	case *command.Committed:
		if _, results, err, ok := a.writer.Committed(ctx, m); ok {
			a.readNode(ctx)
			a.run(ctx, a.state.reported(results, err))
		}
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
	a.syncQueue(ctx)
	a.run(ctx, a.state.next(a.work.Now()))
}

func (a *sleepActor) begin(ctx actor.Context) {
	self, root := ctx.Self(), ctx.ActorSystem().Root
	for _, t := range a.tables {
		t.Notify(func() { root.Send(self, rulesChanged{}) })
	}
	a.watchNode(ctx)
	a.services.Follow(ctx)
	a.readNode(ctx)
	a.state.resume(a.work.Now())
}

func (a *sleepActor) close() {
	a.work.Cancel()
	a.services.Close()
	for _, t := range a.tables {
		t.Notify(nil)
	}
	if a.node != nil {
		a.node.Close()
	}
	if a.queue != nil {
		a.queue.Close()
	}
}

func (a *sleepActor) watchNode(ctx actor.Context) {
	self, root := ctx.Self(), ctx.ActorSystem().Root
	a.node = a.config.Feed.WatchNode(func() { root.Send(self, nodeChanged{}) })
}

func (a *sleepActor) readNode(ctx actor.Context) {
	node, _, err := a.node.Node()
	if errors.Is(err, journal.ErrGone) { // after a restore, for example
		a.node.Close()
		a.watchNode(ctx)
		node, _, err = a.node.Node()
	}
	if err != nil {
		panic(err)
	}
	a.state.report.node = node
}

// syncQueue opens the queue with the first Service that can sleep, and closes it after the last.
func (a *sleepActor) syncQueue(ctx actor.Context) {
	switch needed := a.state.needsQueue(); {
	case !needed && a.queue != nil:
		a.queue.Close()
		a.queue = nil
	case needed && a.queue == nil && a.state.mayListen(a.work.Now()):
		self, root := ctx.Self(), ctx.ActorSystem().Root
		err := a.config.Table.Supported()
		if err == nil {
			a.queue, err = a.config.Packets.Listen(func(p hold.Packet) { root.Send(self, p) })
		}
		a.run(ctx, a.state.listened(err, a.work.Now()))
	}
}

// run executes the state machine's effects.
func (a *sleepActor) run(ctx actor.Context, todo []effect) {
	for _, e := range todo {
		switch e := e.(type) {
		case sendVerdict:
			// A verdict is one non-blocking write. Sending it here keeps it ahead of closing the queue.
			if a.queue == nil {
				continue
			}
			if err := a.queue.Decide(e.verdict, e.ids); err != nil {
				panic(err) // the restart opens a new queue
			}
		case sample:
			deps := a.config.Deps
			a.work.Go(ctx, func(c context.Context) any { return deps.sample(c, e) })
		case commit:
			a.writer.Commit(ctx, e.change)
		case setTimer:
			if a.stopTimer != nil {
				a.stopTimer()
			}
			a.stopTimer = a.work.After(ctx, e.delay, timerFired{})
		case retryLater:
			a.work.After(ctx, e.delay, retryReport{})
		case warn:
			a.config.Log.Warn(e.text, slog.Any("error", e.err))
		}
	}
}

// sample measures how long the Services have been idle. It runs outside the actor.
func (d Deps) sample(ctx context.Context, request sample) (result sampled) {
	ctx, cancel := context.WithTimeout(ctx, maxSampleInterval)
	defer cancel()
	result.sample = request
	result.flows, result.err = d.Packets.Idle(ctx)
	if result.err != nil || d.Ingress == nil {
		return result
	}
	result.backends, result.err = d.Ingress(ctx)
	return result
}
