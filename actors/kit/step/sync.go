package step

import (
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/internal/backoff"
)

// Sync runs one pass at a time, coalesces the requests for further passes, and backs off after failures.
// A pass begins with Pass, can take any number of steps, and ends with [Sync.Done] or [Sync.Failed].
// Every request is followed by a pass that begins after it.
type Sync struct {
	Work     mailbox.Work
	Name     string        // of the timer for the next pass
	Debounce time.Duration // between a request and its pass, because more requests may follow
	RetryMin time.Duration // the delay after a failed pass, which doubles with each further failure
	RetryMax time.Duration
	Pass     func(actor.Context)

	running   bool
	requested bool // since the last pass began
	failures  int
	next      Timer
}

// Request starts a pass after Debounce, which counts from the end of a running pass. It replaces a pending retry
// or poll.
func (s *Sync) Request(ctx actor.Context) {
	if s.requested {
		return
	}
	s.requested = true
	if !s.running {
		s.startDebounced(ctx)
	}
}

// Start starts a pass immediately. During a pass, it acts as [Sync.Request].
func (s *Sync) Start(ctx actor.Context) {
	if s.running {
		s.requested = true
		return
	}
	s.next.Stop()
	s.running = true
	s.requested = false
	s.Pass(ctx)
}

// NoPoll tells [Sync.Done] to wait for a request.
const NoPoll time.Duration = 0

// Done ends a pass, and resets the backoff. Without a request, the next pass starts after poll.
func (s *Sync) Done(ctx actor.Context, poll time.Duration) {
	s.running = false
	s.failures = 0
	switch {
	case s.requested:
		s.startDebounced(ctx)
	case poll != NoPoll:
		s.startAfter(ctx, poll)
	}
}

// Failed ends a pass, and schedules a retry. Requests during the pass do not shorten the delay, because the pass
// itself may have caused them.
func (s *Sync) Failed(ctx actor.Context) {
	s.running = false
	s.requested = false
	s.failures++
	s.startAfter(ctx, backoff.Delay(s.failures, s.RetryMin, s.RetryMax))
}

// Running reports whether a pass has begun and not ended.
func (s *Sync) Running() bool { return s.running }

// Failures returns the number of consecutive failed passes.
func (s *Sync) Failures() int { return s.failures }

func (s *Sync) startDebounced(ctx actor.Context) {
	if s.Debounce == 0 {
		s.Start(ctx)
	} else {
		s.startAfter(ctx, s.Debounce)
	}
}

func (s *Sync) startAfter(ctx actor.Context, d time.Duration) {
	s.next.Set(ctx, s.Work, s.Name, d, s.Start)
}
