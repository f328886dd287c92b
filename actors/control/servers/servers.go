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
		s := &servers{config: c, work: c.Kernel.New(), loggedErrors: map[step]string{}, state: state{self: c.Port.Self(), failed: map[step]bool{}}}
		s.nodes = follow.Aspect(c.Hub, "nodes", func(o api.Object) step { return addition(o.(*corev1.Node)) }, s.reconcile)
		return s
	}
}

type servers struct {
	config        Config
	work          mailbox.Work
	state         state
	loggedErrors  map[step]string // the last logged error of each failing step
	nodes         *follow.Changes[journal.Changed]
	busy          bool
	cancelRequeue context.CancelFunc
}

// Messages that the actor sends to itself.
type (
	timed struct{}
	done  struct {
		step step
		err  error
	}
)

const (
	retryDelay   = time.Second // after all remaining steps have failed
	resyncPeriod = 10 * time.Second
)

// Receive implements [actor.Actor].
func (s *servers) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		s.nodes.Follow(ctx)
	case follow.Woken:
		s.nodes.Read(ctx, m)
	case timed:
		s.reconcile(ctx)
	case done:
		s.done(ctx, m)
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
	s.work.Go(ctx, func(c context.Context) any {
		if what.remove {
			return done{what, port.Remove(c, what.id)}
		}
		return done{what, port.Add(c, what.id, what.address)}
	})
}

func (s *servers) done(ctx actor.Context, m done) {
	s.busy = false
	if m.err != nil {
		if why := m.err.Error(); s.loggedErrors[m.step] != why {
			s.loggedErrors[m.step] = why
			s.config.Log.Warn("failed to update Raft membership", "server", m.step.id, "address", m.step.address, "remove", m.step.remove, "error", m.err)
		}
		s.state.failed[m.step] = true
		s.reconcile(ctx)
		return
	}
	delete(s.loggedErrors, m.step)
	if m.step.id == s.state.self {
		s.config.Log.Info("transferred leadership because this server's Node was deleted")
		s.requeueAfter(ctx, resyncPeriod) // in case this term continues anyway
		return
	}
	s.config.Log.Info("Raft membership changed", "server", m.step.id, "address", m.step.address, "removed", m.step.remove)
	s.reconcile(ctx)
}

func (s *servers) requeueAfter(ctx actor.Context, d time.Duration) {
	if s.cancelRequeue != nil {
		s.cancelRequeue()
	}
	s.cancelRequeue = s.work.After(ctx, d, timed{})
}
