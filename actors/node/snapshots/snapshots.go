// Package snapshots saves the cluster state to a server node's disk on a schedule.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     nothing except its own internal messages
//	Emits       nothing
//	On restart  resumes the schedule from the newest snapshot on disk
package snapshots

import (
	"context"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

// Store holds the snapshots. cluster/snapshots implements it.
type Store interface {
	// Latest returns the time of the newest snapshot up to now, or zero.
	Latest(now time.Time) time.Time
	// Take saves a snapshot and removes those beyond the retention count.
	Take(ctx context.Context, now time.Time) (file string, err error)
}

// Config holds the actor's dependencies.
type Config struct {
	Kernel   mailbox.Kernel // provides the clock, timers and background calls
	Log      *slog.Logger
	Store    Store
	Interval time.Duration
}

const (
	// firstAfter delays the first snapshot, which on a new cluster would be empty.
	firstAfter = 10 * time.Minute
	retryMin   = 10 * time.Second
	retryMax   = 10 * time.Minute
)

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor { return &scheduler{config: c, work: c.Kernel.New()} }
}

type scheduler struct {
	config  Config
	work    mailbox.Work
	backoff time.Duration // 0 unless the last attempt failed
}

// The actor's internal messages.
type (
	woken struct{ since time.Time }  // the wait that began at since is over, or the wall clock has jumped
	found struct{ latest time.Time } // the result of Store.Latest
	due   struct{}                   // it is time for a snapshot
	taken struct {                   // the result of Store.Take; file is empty after a failure
		file string
		err  error
	}
)

// Receive implements [actor.Actor].
func (s *scheduler) Receive(ctx actor.Context) {
	store := s.config.Store
	interval := s.config.Interval
	now := s.work.Now()
	find := func(context.Context) any { return found{store.Latest(now)} }
	switch m := ctx.Message().(type) {
	case *actor.Started:
		s.work.Go(ctx, find)
	case woken:
		if wallclock.Step(m.since, now) != 0 { // the clock has jumped, so recompute the schedule
			s.work.Go(ctx, find)
		} else {
			// Skip Store.Latest: it could now return an old snapshot that was dated in the future, which
			// would postpone this one.
			s.work.After(ctx, 0, due{})
		}
	case found:
		switch wait := m.latest.Add(interval).Sub(now); {
		case m.latest.IsZero():
			s.work.After(ctx, min(firstAfter, interval), due{})
		case wait <= 0:
			s.work.After(ctx, 0, due{})
		default:
			s.work.AfterOrStep(ctx, wait, woken{now}) // also fires if the wall clock jumps
		}
	case due:
		s.work.Go(ctx, func(c context.Context) any {
			file, err := store.Take(c, now)
			return taken{file, err}
		})
	case taken:
		wait := s.next(m)
		if m.file == "" { // the attempt failed
			s.work.After(ctx, wait, due{})
		} else {
			s.work.AfterOrStep(ctx, wait, woken{now})
		}
	case *actor.Stopping, *actor.Restarting:
		s.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

// next logs the result of an attempt and returns the time until the next.
func (s *scheduler) next(m taken) time.Duration {
	if m.file == "" {
		s.backoff = backoff.Next(s.backoff, retryMin, min(retryMax, s.config.Interval))
		s.config.Log.Error("scheduled state snapshot failed", "error", m.err, "retry_in", s.backoff)
		return s.backoff
	}
	s.backoff = 0
	s.config.Log.Info("saved state snapshot", "file", m.file)
	if m.err != nil {
		s.config.Log.Warn("cannot remove old state snapshots", "error", m.err)
	}
	return s.config.Interval
}
