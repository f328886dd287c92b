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
	"github.com/troupe-sh/troupe/actors/kit/step"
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

// Receive implements [actor.Actor].
func (s *scheduler) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		s.findLatest(ctx)
	case step.Continuation:
		m.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		s.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

func (s *scheduler) findLatest(ctx actor.Context) {
	store, now := s.config.Store, s.work.Now()
	find := func(context.Context) time.Time { return store.Latest(now) }
	step.Do(ctx, s.work, "find latest snapshot", step.ReportAfter(2*time.Minute), find, s.resumeSchedule)
}

func (s *scheduler) resumeSchedule(ctx actor.Context, latest time.Time) {
	switch wait := latest.Add(s.config.Interval).Sub(s.work.Now()); {
	case latest.IsZero():
		step.After(ctx, s.work, "first snapshot", min(firstAfter, s.config.Interval), s.take)
	case wait <= 0:
		s.take(ctx)
	default:
		s.takeAfter(ctx, wait)
	}
}

// takeAfter schedules the next snapshot. It recomputes the schedule only if the wall clock jumps. Otherwise
// Store.Latest could return an old snapshot that was dated in the future, which would postpone this one.
func (s *scheduler) takeAfter(ctx actor.Context, wait time.Duration) {
	began := s.work.Now()
	step.AfterOrClockStep(ctx, s.work, "next snapshot", wait, func(ctx actor.Context) {
		if wallclock.Step(began, s.work.Now()) != 0 {
			s.findLatest(ctx)
		} else {
			s.take(ctx)
		}
	})
}

func (s *scheduler) take(ctx actor.Context) {
	store, now := s.config.Store, s.work.Now()
	take := func(c context.Context) (string, error) { return store.Take(c, now) }
	step.Call(ctx, s.work, "save snapshot", step.ReportAfter(10*time.Minute), take, s.taken)
}

// taken logs the result of an attempt and schedules the next. file is empty if the attempt failed.
func (s *scheduler) taken(ctx actor.Context, file string, err error) {
	if file == "" {
		s.backoff = backoff.Next(s.backoff, retryMin, min(retryMax, s.config.Interval))
		s.config.Log.Error("scheduled state snapshot failed", "error", err, "retry_in", s.backoff)
		step.After(ctx, s.work, "retry snapshot", s.backoff, s.take)
		return
	}
	s.backoff = 0
	s.config.Log.Info("saved state snapshot", "file", file)
	if err != nil {
		s.config.Log.Warn("cannot remove old state snapshots", "error", err)
	}
	s.takeAfter(ctx, s.config.Interval)
}
