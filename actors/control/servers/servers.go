// Package servers keeps Raft membership in sync with the server nodes. It adds a server that
// has joined and removes a server whose Node was deleted. A leader whose own Node was deleted
// transfers leadership, and the next leader removes it. The journal decides which members vote
// and which have failed, and follows their addresses.
//
//	Supervisor  controllers: 5 restarts in 1m
//	Accepts     nothing
//	Emits       nothing
//	On restart  compares the membership again; repeating a change that was in flight has no effect
package servers

import (
	"context"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Port manages Raft membership on the leader.
type Port interface {
	// Self returns the ID of this server, the leader.
	Self() string
	// Servers returns the addresses of all members, by ID.
	Servers() map[string]string
	// Add adds a server. It is idempotent.
	Add(ctx context.Context, id, address string) error
	// Remove removes a server. It is idempotent. Given the leader's own ID, it transfers leadership instead, and
	// the next leader removes the server.
	Remove(ctx context.Context, id string) error
}

// Config holds the actor's dependencies.
type Config struct {
	Hub    *journal.Hub
	Port   Port
	Kernel mailbox.Kernel
	Log    *slog.Logger
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		s := &servers{config: c, work: c.Kernel.New(), loggedErrors: map[change]string{}, state: state{self: c.Port.Self(), failed: map[change]bool{}}}
		s.nodes = follow.Aspect(c.Hub, "nodes", func(o api.Object) change { return addition(o.(*corev1.Node)) }, s.reconcile)
		return s
	}
}

type servers struct {
	config       Config
	work         mailbox.Work
	state        state
	loggedErrors map[change]string // the last logged error of each failing change
	nodes        *follow.Changes[journal.Changed]
	busy         bool
	requeue      step.Timer
}

const (
	retryDelay   = time.Second // after all remaining changes have failed
	resyncPeriod = 10 * time.Second
)

// Receive implements [actor.Actor].
func (s *servers) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		s.nodes.Follow(ctx)
	case follow.Woken:
		s.nodes.Read(ctx, m)
	case step.Continuation:
		m.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		s.work.Cancel()
		s.nodes.Close()
	default:
		supervise.Unknown(ctx)
	}
}

func (s *servers) reconcile(ctx actor.Context) {
	if s.busy {
		return // done reconciles again
	}
	nodes := journal.MustList[*corev1.Node](s.config.Hub, "")
	next, again := s.state.next(nodes, s.config.Port.Servers(), s.work.Now())
	if next == nil {
		s.requeueAfter(ctx, again)
		return
	}
	s.busy = true
	port, what := s.config.Port, *next
	apply := func(c context.Context) error {
		if what.remove {
			return port.Remove(c, what.id)
		}
		return port.Add(c, what.id, what.address)
	}
	step.Do(ctx, s.work, "change Raft membership", step.ReportAfter(time.Minute), apply, func(ctx actor.Context, err error) { s.done(ctx, what, err) })
}

func (s *servers) done(ctx actor.Context, what change, err error) {
	s.busy = false
	if err != nil {
		if why := err.Error(); s.loggedErrors[what] != why {
			s.loggedErrors[what] = why
			s.config.Log.Warn("failed to update Raft membership", "server", what.id, "address", what.address, "remove", what.remove, "error", err)
		}
		s.state.failed[what] = true
		s.reconcile(ctx)
		return
	}
	delete(s.loggedErrors, what)
	if what.id == s.state.self {
		s.config.Log.Info("transferred leadership because this server's Node was deleted")
		s.requeueAfter(ctx, resyncPeriod) // in case this term continues anyway
		return
	}
	s.config.Log.Info("Raft membership changed", "server", what.id, "address", what.address, "removed", what.remove)
	s.reconcile(ctx)
}

func (s *servers) requeueAfter(ctx actor.Context, d time.Duration) {
	s.requeue.Set(ctx, s.work, "check Raft membership", d, s.reconcile)
}
