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
	"log/slog"
	"net/netip"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/annotation"
	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/feed"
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
		a.annotation = annotation.Publisher{
			Work: work, Writer: a.writer, Key: sleep.NodeAnnotation,
			RetryMin: 5 * time.Millisecond, RetryMax: 5 * time.Second,
		}
		a.watch = follow.Node{Feed: c.Feed, Changed: a.readNode}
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
	config     Config
	tables     []*hold.Table // by family
	work       mailbox.Work
	writer     *writer.Writer
	state      *state
	services   *follow.Changes[feed.ObjectChange]
	watch      follow.Node
	node       *corev1.Node // nil while there is none
	annotation annotation.Publisher
	queue      hold.Queue // nil: not listening
	timer      step.Timer
	timerAt    time.Time // when timer fires, if it is pending
}

// rulesChanged reports that the kernel has started or stopped holding a port's connections.
type rulesChanged struct{}

// Receive implements [actor.Actor].
func (a *sleepActor) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		a.begin(ctx)
	case follow.Woken:
		a.services.Read(ctx, m)
		a.watch.Read(ctx, m)
	case step.Continuation:
		m.Run(ctx)
	case hold.Packet:
		a.sendVerdicts(a.state.holdPacket(m, a.work.Now()))
	case rulesChanged:
		a.sendVerdicts(a.state.release(a.work.Now()))
	case *command.Committed:
		a.readNode(ctx)
		if err := a.annotation.Committed(ctx, m); err != nil {
			a.config.Log.Warn("failed to report which Services are in use", slog.Any("error", err))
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
	a.syncQueue(ctx)
	a.state.clearUnusedReport()
	a.sampleIfDue(ctx)
	if !a.annotation.Busy() { // the text can list thousands of Services, so it is built only when it can be written
		a.annotation.Set(ctx, a.node, a.state.reportText())
	}
	a.setTimer(ctx)
}

func (a *sleepActor) begin(ctx actor.Context) {
	self, root := ctx.Self(), ctx.ActorSystem().Root
	for _, t := range a.tables {
		t.Notify(func() { root.Send(self, rulesChanged{}) })
	}
	a.services.Follow(ctx)
	a.readNode(ctx)
	a.state.resume(a.node, a.work.Now())
}

func (a *sleepActor) close() {
	a.work.Cancel()
	a.services.Close()
	for _, t := range a.tables {
		t.Notify(nil)
	}
	a.watch.Close()
	if a.queue != nil {
		a.queue.Close()
	}
}

func (a *sleepActor) readNode(ctx actor.Context) { a.node = a.watch.Get(ctx) }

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
		if err != nil && err.Error() != a.state.report.problem {
			a.config.Log.Warn("cannot hold connections, so no workload scales to zero", slog.Any("error", err))
		}
		a.state.listened(err, a.work.Now())
	}
}

// sendVerdicts makes one non-blocking write for each decision. It runs in the actor, so that it precedes the
// closing of the queue.
func (a *sleepActor) sendVerdicts(decisions []decision) {
	if a.queue == nil {
		return
	}
	for _, d := range decisions {
		if err := a.queue.Decide(d.verdict, d.ids); err != nil {
			panic(err) // the restart opens a new queue
		}
	}
}

// setTimer wakes the actor no later than its next deadline.
func (a *sleepActor) setTimer(ctx actor.Context) {
	at := a.state.nextDeadline()
	firesInTime := a.timer.Pending() && !at.Before(a.timerAt)
	if at.IsZero() || firesInTime {
		return
	}
	a.timerAt = at
	delay := max(at.Sub(a.work.Now()), time.Millisecond)
	a.timer.Set(ctx, a.work, "check connections", delay, func(actor.Context) {
		a.sendVerdicts(a.state.expire(a.work.Now()))
	})
}

// sampleIfDue measures how long the Services have been idle.
func (a *sleepActor) sampleIfDue(ctx actor.Context) {
	s := a.state.startSample(a.work.Now())
	if s == nil {
		return
	}
	deps := a.config.Deps
	step.Do(ctx, a.work, "measure idle times", step.TryFor(maxSampleInterval), func(c context.Context) (err error) {
		s.flows, err = deps.Packets.Idle(c)
		if err == nil && deps.Ingress != nil {
			s.backends, err = deps.Ingress(c)
		}
		return err
	}, func(_ actor.Context, err error) {
		if err != nil && !a.state.activity.failing {
			a.config.Log.Warn("cannot tell which Services are idle, so no workload scales to zero", slog.Any("error", err))
		}
		a.state.sampled(*s, err, a.work.Now())
	})
}
