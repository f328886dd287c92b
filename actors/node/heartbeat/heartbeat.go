// Package heartbeat sends a heartbeat to the leader every second and passes the lease in the
// response to the keeper (a process that outlives the agent). When the lease expires, the keeper kills
// the containers of at-most-once pods, which must never run on two nodes at a time.
// A heartbeat also reports faults of the node's disk and connectivity.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     liveness.Heard *command.Synced
//	Emits       liveness.Heartbeat to the leader; *command.Sync to the registry before a lease begins
//	On restart  starts over and ignores responses to earlier heartbeats
package heartbeat

import (
	"context"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// Config holds the actor's dependencies.
type Config struct {
	Kernel mailbox.Kernel // the source of time, timers and background work
	Log    *slog.Logger
	Node   string            // this node's name
	Leader func() *actor.PID // where heartbeats go
	// Registry confirms that this node's replica has all earlier writes.
	Registry func() *actor.PID
	Lease    Lease
	// Local receives the node's fault. It is nil on a single node, which reports none.
	Local *liveness.Local
	// Health must not block. If it is nil, the disk and the replica are healthy.
	Health func() Health
}

// Lease stores the deadline until which this node may run at-most-once pods. runtime/keeper implements it.
type Lease interface {
	// Extend moves the deadline to d after sent, a reading of this process's clock. It never shortens the lease.
	Extend(ctx context.Context, sent time.Time, d time.Duration) error
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor { return &heartbeat{config: c, work: c.Kernel.New()} }
}

type heartbeat struct {
	config  Config
	work    mailbox.Work
	state   state
	faults  detector
	failing bool // the last Extend failed
}

// leaseDelay lets the workers of evicted pods learn of the eviction before a new lease would allow them to start.
const leaseDelay = time.Second

// Receive implements [actor.Actor].
func (h *heartbeat) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		h.state.begin(string(h.work.NewUID()))
		h.beat(ctx)
	case liveness.Heard:
		h.handleResponse(ctx, m)
	case *command.Synced:
		if g, ok := h.state.synced(h.work.Now()); ok {
			step.After(ctx, h.work, "begin lease", leaseDelay, func(ctx actor.Context) {
				h.state.activate(g)
				h.extend(ctx, g)
			})
		}
	case step.Continuation:
		m.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		h.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

func (h *heartbeat) beat(ctx actor.Context) {
	number := h.state.send(h.work.Now())
	fault := h.detectFault()
	if leader := h.config.Leader(); leader != nil {
		ctx.Request(leader, liveness.Heartbeat{Node: h.config.Node, Number: number, Fault: fault})
	}
	h.publish(fault) // after the heartbeat, so that the leader learns of a recovery before the node writes its status
	jitterSeed := string(h.work.NewUID())
	step.After(ctx, h.work, "next heartbeat", h.state.nextInterval(jitterSeed), h.beat)
}

func (h *heartbeat) detectFault() liveness.Fault {
	if h.config.Local == nil {
		return liveness.Fault{}
	}
	var health Health
	if h.config.Health != nil {
		health = h.config.Health()
	}
	return h.faults.observe(health, h.config.Local.Responses())
}

func (h *heartbeat) publish(fault liveness.Fault) {
	local := h.config.Local
	before := local.Fault()
	if fault == before {
		return
	}
	local.SetFault(fault)
	if fault.Reason == "" {
		h.config.Log.Info("the node has recovered", slog.String("reason", before.Reason))
	} else {
		h.config.Log.Warn(local.Problem(), slog.String("reason", fault.Reason), slog.String("detail", fault.Detail))
	}
}

func (h *heartbeat) handleResponse(ctx actor.Context, m liveness.Heard) {
	if h.config.Local != nil {
		h.config.Local.Responded()
	}
	sent, ok := h.state.handleResponse(m)
	if !ok {
		return
	}
	g := grant{sent: sent, lease: m.Lease}
	if h.state.acceptGrant(g, h.work.Now()) {
		h.extend(ctx, g)
	} else {
		ctx.Request(h.config.Registry(), &command.Sync{}) // the replica must catch up before the lease begins
	}
}

func (h *heartbeat) extend(ctx actor.Context, g grant) {
	lease := h.config.Lease
	extend := func(c context.Context) error { return lease.Extend(c, g.sent, g.lease) }
	step.Do(ctx, h.work, "extend lease", step.ReportAfter(time.Minute), extend, h.extended)
}

func (h *heartbeat) extended(_ actor.Context, err error) {
	switch {
	case err != nil && !h.failing:
		h.config.Log.Error("failed to renew the lease for at-most-once pods", slog.Any("error", err))
		h.failing = true
	case err == nil && h.failing:
		h.config.Log.Info("lease renewal recovered")
		h.failing = false
	}
}
