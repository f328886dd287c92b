// Package clock compares this node's clock with those of other nodes. It reports skew and steps
// in the log, and skew to "troupe why" and "troupe doctor". It needs no leader and changes nothing.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     nothing except its own internal messages
//	Emits       nothing
//	On restart  measures again
package clock

import (
	"context"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/internal/wallclock"
	"github.com/troupe-sh/troupe/messages"
)

// Peers reads the clocks of other nodes.
type Peers interface {
	// Nodes returns the nodes to compare with. It does not block.
	Nodes() []string
	// Offset returns how far a node's clock is ahead of this node's.
	Offset(ctx context.Context, node string) (time.Duration, error)
}

// Config holds the actor's dependencies.
type Config struct {
	Kernel mailbox.Kernel // the source of time, timers and background work
	Log    *slog.Logger
	Node   string
	Peers  Peers
}

const interval = time.Minute

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		return &monitor{config: c, work: c.Kernel.New(), state: state{node: c.Node, offsets: map[string]time.Duration{}}}
	}
}

type monitor struct {
	config Config
	work   mailbox.Work
	state  state
	began  time.Time // when the current round began
}

// Receive implements [actor.Actor].
func (c *monitor) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		c.measure(ctx)
	case step.Continuation:
		m.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		c.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

func (c *monitor) measure(ctx actor.Context) {
	c.work.Cancel() // abandons the previous round's calls
	now, peers := c.work.Now(), c.config.Peers
	if jump := wallclock.Step(c.began, now); jump != 0 {
		c.config.Log.Warn("this node's clock was stepped", "clock", wallclock.Describe(jump)+" its previous time")
		clear(c.state.offsets)
	}
	c.began = now
	for _, node := range c.state.nextRound(peers.Nodes()) {
		read := func(ctx context.Context) (time.Duration, error) { return peers.Offset(ctx, node) }
		step.Call(ctx, c.work, "read peer's clock", step.TryFor(time.Minute), read, func(_ actor.Context, offset time.Duration, err error) {
			c.record(node, offset, err)
		})
	}
	step.AfterOrClockStep(ctx, c.work, "compare clocks", interval, c.measure)
}

func (c *monitor) record(node string, offset time.Duration, err error) {
	if err != nil {
		c.config.Log.Debug("cannot read the clock of a node", "peer", node, "error", err)
		delete(c.state.offsets, node)
		return
	}
	wasSkewed := c.state.isSkewed(node)
	c.state.offsets[node] = offset
	isSkewed := c.state.isSkewed(node)
	switch {
	case isSkewed && !wasSkewed:
		c.config.Log.Warn("clock skew: synchronize the clocks (NTP)", "peer", node, "peer_clock", wallclock.Describe(offset)+" this node's")
	case wasSkewed && !isSkewed:
		c.config.Log.Info("the clocks agree again", "peer", node)
	}
}

// Why implements [why.Teller]. The causes are the Nodes whose clocks are skewed.
func (c *monitor) Why(api.Key) *messages.Reason {
	r := why.Done("has compared its clock with %s", why.Count(len(c.state.offsets), "node"))
	for _, s := range c.state.skews() {
		cause := why.Stuck(catalog.ClockSkew, "has a clock that is %s that of node %s", wallclock.Describe(s.offset), s.reference)
		cause.Resource, cause.Name = "nodes", s.node
		r = why.For(r, cause)
	}
	return r
}
