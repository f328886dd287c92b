package daemon

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/runtime/keeper"
)

func TestAgentRestartsBackOff(t *testing.T) {
	g := newGuard(slog.New(slog.DiscardHandler), func() {})
	now := time.Unix(1e9, 0)
	for i, want := range []time.Duration{0, 1, 2, 4, 8, 16, 32, 60, 60} {
		if got := g.nextDelay(now); got != want*time.Second {
			t.Errorf("start %d: waits %v, want %v", i+1, got, want*time.Second)
		}
		now = now.Add(want*time.Second + stableAfter/2)
		g.expectExit() // a planned exit does not affect the backoff
		if got := g.nextDelay(now); got != 0 {
			t.Errorf("after an end in order: waits %v", got)
		}
	}
	now = now.Add(stableAfter)
	if got := g.nextDelay(now); got != 0 {
		t.Errorf("one that had stayed: waits %v", got)
	}
}

// Clients must be refused rather than kept waiting.
func TestSocketsAreDroppedDuringALongBackoff(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	g := newGuard(slog.New(slog.DiscardHandler), cancel)
	g.started, g.wait = time.Now(), backoffMax
	g.restart(ctx, keeper.Agent{})
	if ctx.Err() != context.Canceled {
		t.Error("what is held for it was not let go")
	}
}
