package liveness

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/step"
)

// Leadership lets the Raft leader step down if it is isolated (cannot exchange heartbeats with most servers)
// or is a witness (a server that runs no workloads). An agent uses one value for all its terms.
type Leadership struct {
	// Responding returns the journal IDs of the other voters that respond to Raft. It must not block.
	Responding func() []string
	// Transfer makes one of those voters the leader.
	Transfer func(context.Context) error
	// TransferTo makes one of the voters with these journal IDs the leader.
	TransferTo func(context.Context, []string) error

	lastTransfer   atomic.Pointer[time.Time]
	previousLeader atomic.Value // string: the journal (Raft) ID of the last other leader
}

// Follows records the journal ID of another server that has become the leader.
func (l *Leadership) Follows(id string) { l.previousLeader.Store(id) }

// transferredRecently reports whether this agent began a transfer within returnWindow.
func (l *Leadership) transferredRecently(now time.Time) bool {
	if l == nil {
		return false
	}
	last := l.lastTransfer.Load()
	return last != nil && now.Sub(*last) < returnWindow
}

// handOverIfWitness passes leadership from a witness to a healthy server that is not one. The previous leader
// qualifies only once it has sent heartbeats for previousLeaderWait.
func (e *monitor) handOverIfWitness(ctx actor.Context) {
	l := e.config.Leadership
	if l == nil || !e.state.leadsAsWitness() {
		return
	}
	previous, _ := l.previousLeader.Load().(string)
	if successors := e.state.beginHandOver(l.Responding(), previous, e.work.Now()); len(successors) > 0 {
		e.config.Log.Info("transferring leadership, because this node is a witness")
		transfer := func(c context.Context) error { return l.TransferTo(c, successors) }
		step.Do(ctx, e.work, "transfer leadership", step.ReportAfter(time.Minute), transfer, e.transferred)
	}
}

// transferIfIsolated steps down if this leader is isolated. Until then, detectIsolation also restarts the timers of
// the nodes that the leader cannot reach, so that they are not marked as failed for its own fault.
func (e *monitor) transferIfIsolated(ctx actor.Context) {
	l := e.config.Leadership
	now := e.work.Now()
	if l == nil {
		return
	}
	e.state.detectIsolation(l.Responding(), now)
	if !e.state.beginTransfer(now) {
		return
	}
	l.lastTransfer.Store(&now)
	e.config.Log.Warn("transferring leadership, because this node " + isolationAdvice)
	step.Do(ctx, e.work, "transfer leadership", step.ReportAfter(time.Minute), l.Transfer, e.transferred)
}

func (e *monitor) transferred(_ actor.Context, err error) {
	if err != nil {
		e.config.Log.Warn("this node remains the leader", "error", err)
	}
}
