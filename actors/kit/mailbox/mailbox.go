// Package mailbox gives an actor access to time, background work and randomness. Timers and
// background work deliver their results as messages. Production uses package time and
// goroutines. The simulation uses a seeded queue, so a seed always produces the same trace.
package mailbox

import (
	"context"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"k8s.io/apimachinery/pkg/types"
)

// Kernel creates Work. An actor's producer calls New for every instance, so that a restarted actor never
// receives its predecessor's timers and results.
type Kernel interface{ New() Work }

// Work manages the timers and background calls of one actor instance. Use it only inside Receive.
type Work interface {
	// Now returns the current time, with a monotonic reading.
	Now() time.Time
	// After sends message to the actor after d, unless it is cancelled first.
	After(ctx actor.Context, d time.Duration, message any) context.CancelFunc
	// AfterOrStep is After for a duration that was computed from the wall clock. It sends message
	// early, within [StepCheck], if that clock is stepped, so that the actor can compute it again.
	AfterOrStep(ctx actor.Context, d time.Duration, message any) context.CancelFunc
	// Go runs f in the background and sends its result to the actor, unless the result is nil or the call was
	// cancelled. f must not access the actor's fields. Actors use package step instead, which adds a deadline.
	Go(ctx actor.Context, f func(context.Context) any) context.CancelFunc
	// NewUID returns a random UUID (RFC 9562, version 4).
	NewUID() types.UID
	// Cancel cancels all timers and background calls. Call it on Stopping and Restarting.
	Cancel()
}
