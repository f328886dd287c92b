package daemon

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/runtime/keeper"
)

// The guard restarts the agent when it exits. The delay doubles up to a minute, and is reset once an agent has run for
// stableAfter.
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
			t.Errorf("after a planned exit: waits %v, want 0", got)
		}
	}
	now = now.Add(stableAfter)
	if got := g.nextDelay(now); got != 0 {
		t.Errorf("after a stable run: waits %v, want 0", got)
	}
}

// Clients must be refused rather than kept waiting.
// The keeper holds the agent's listening sockets during a restart. cancel stands in for the callback that closes them.
func TestSocketsAreDroppedDuringALongBackoff(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	g := newGuard(slog.New(slog.DiscardHandler), cancel)
	// The agent has only just started, and the backoff is already at its maximum of a minute.
	g.started, g.wait = time.Now(), backoffMax
	g.restart(ctx, keeper.Agent{})
	if ctx.Err() != context.Canceled {
		t.Error("the agent's sockets were not closed")
	}
}
