package step

import (
	"context"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
)

// After runs then after d. Use a [Timer] if a later timer can replace this one.
func After(ctx actor.Context, work mailbox.Work, name string, d time.Duration, then func(actor.Context)) context.CancelFunc {
	return work.After(ctx, d, &mailbox.Continuation{Name: name, Run: then})
}

// AfterOrClockStep is [After] for a duration that was computed from the wall clock. It runs then early if that
// clock is stepped.
func AfterOrClockStep(ctx actor.Context, work mailbox.Work, name string, d time.Duration, then func(actor.Context)) context.CancelFunc {
	return work.AfterOrStep(ctx, d, &mailbox.Continuation{Name: name, Run: then})
}

// Timer holds at most one pending continuation. The zero value is stopped.
type Timer struct{ cancel context.CancelFunc }

// Set runs then after d, in place of the pending continuation.
func (t *Timer) Set(ctx actor.Context, work mailbox.Work, name string, d time.Duration, then func(actor.Context)) {
	t.Stop()
	t.cancel = After(ctx, work, name, d, func(ctx actor.Context) {
		t.cancel = nil
		then(ctx)
	})
}

// Stop cancels the pending continuation, if there is one.
func (t *Timer) Stop() {
	if t.cancel != nil {
		t.cancel()
		t.cancel = nil
	}
}

// Pending reports whether the timer is set and its continuation has not started.
func (t *Timer) Pending() bool { return t.cancel != nil }

// Timers is a [Timer] for each key. It keeps no memory for a key whose timer has fired or was stopped.
type Timers[K comparable] struct{ cancels map[K]context.CancelFunc }

// Set runs then after d, in place of the key's pending continuation.
func (t *Timers[K]) Set(ctx actor.Context, work mailbox.Work, key K, name string, d time.Duration, then func(actor.Context)) {
	t.Stop(key)
	if t.cancels == nil {
		t.cancels = map[K]context.CancelFunc{}
	}
	t.cancels[key] = After(ctx, work, name, d, func(ctx actor.Context) {
		t.Stop(key)
		then(ctx)
	})
}

// Stop cancels the key's pending continuation, if there is one.
func (t *Timers[K]) Stop(key K) {
	if cancel, pending := t.cancels[key]; pending {
		cancel()
		delete(t.cancels, key)
	}
	if len(t.cancels) == 0 {
		t.cancels = nil // saves memory in each idle pod's actors
	}
}
