package snapshots_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/node/snapshots"
	files "github.com/troupe-sh/troupe/cluster/snapshots"
	"github.com/troupe-sh/troupe/internal/wallclock/clocktest"
)

// store records when snapshots of the cluster state are taken. The third fails until brokenUntil.
type store struct {
	mu          sync.Mutex
	brokenUntil time.Time
	taken       []time.Time
}

func (s *store) Latest(time.Time) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.taken) == 0 {
		return time.Time{}
	}
	return s.taken[len(s.taken)-1]
}

func (s *store) Take(_ context.Context, now time.Time) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Before(s.brokenUntil) && len(s.taken) == 2 {
		return "", errors.New("disk full")
	}
	s.taken = append(s.taken, now.Round(0))
	return "file", nil
}

// The first snapshot is taken after ten minutes, and each later one 12 hours after the last success. A restart of the
// actor does not move the schedule, and a failure is retried with backoff. The third is due at 24h10m, and succeeds
// 70 s late, after delays of 10, 20 and 40 s.
func TestScheduleSurvivesRestartsAndFailures(t *testing.T) {
	s := &store{}
	config := snapshots.Config{Kernel: mailbox.Real(), Log: slog.New(slog.DiscardHandler), Store: s, Interval: 12 * time.Hour}
	actortest.Run(t, snapshots.New(config), func(k *actortest.Kit) {
		start := time.Now()
		s.brokenUntil = start.Add(24*time.Hour + 11*time.Minute)
		k.Advance(6 * time.Hour)
		k.Crash()
		k.Advance(31 * time.Hour)
		var got []time.Duration
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, at := range s.taken {
			got = append(got, at.Sub(start).Round(time.Second))
		}
		if want := "[10m0s 12h10m0s 24h11m10s 36h11m10s]"; fmt.Sprint(got) != want {
			t.Errorf("snapshots were taken after %v, want %s", got, want)
		}
	})
}

func TestAClockStepForwardDoesNotDelayASnapshot(t *testing.T) {
	var clock clocktest.Clock
	s := &store{}
	config := snapshots.Config{Kernel: actortest.Kernel(&clock), Log: slog.New(slog.DiscardHandler), Store: s, Interval: 12 * time.Hour}
	actortest.Run(t, snapshots.New(config), func(k *actortest.Kit) {
		k.Advance(time.Hour)
		first := s.Latest(clock.Now())
		clock.Step(3 * time.Hour)
		k.Advance(12 * time.Hour)
		if got := s.Latest(clock.Now()).Sub(first).Round(time.Second); got != config.Interval {
			t.Errorf("the second snapshot is dated %s after the first", got)
		}
	})
}

func TestSnapshotsFromTheFutureDoNotSuspendTheSchedule(t *testing.T) {
	var clock clocktest.Clock
	var saved atomic.Int32
	s := &files.Store{Dir: t.TempDir(), Keep: 7, Interval: time.Hour, Save: func(context.Context, io.Writer) error {
		saved.Add(1)
		return nil
	}}
	config := snapshots.Config{Kernel: actortest.Kernel(&clock), Log: slog.New(slog.DiscardHandler), Store: s, Interval: s.Interval}
	actortest.Run(t, snapshots.New(config), func(k *actortest.Kit) {
		k.Advance(6 * time.Hour)
		saved.Store(0)
		clock.Step(-4 * time.Hour)
		k.Advance(4 * time.Hour)
		if got := saved.Load(); got != 4 {
			t.Errorf("%d hourly snapshots in the 4 hours after the correction, want 4", got)
		}
	})
}
