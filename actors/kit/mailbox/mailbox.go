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

// Kernel makes the Work of each actor. An actor's producer calls New for every
// instance, so that what a dead instance had in flight is never heard of again.
type Kernel interface{ New() Work }

// Work is what one actor instance has in flight. Use it inside Receive only.
type Work interface {
	// Now is the time of day with a monotonic part.
	Now() time.Time
	// After sends the actor message once d has passed. Cancel of the result forgets it.
	After(ctx actor.Context, d time.Duration, message any) context.CancelFunc
	// AfterOrStep is After for a duration that was computed from the wall clock. It sends message
	// early, within [StepCheck], if that clock is stepped, so that the actor can compute it again.
	AfterOrStep(ctx actor.Context, d time.Duration, message any) context.CancelFunc
	// Go runs f off the mailbox and sends the actor what it returns, unless
	// that is nil or the work was cancelled. f must not touch the actor's fields.
	Go(ctx actor.Context, f func(context.Context) any) context.CancelFunc
	// NewUID is a random UUID (RFC 9562, version 4).
	NewUID() types.UID
	// Cancel ends everything in flight. Call it on Stopping and Restarting.
	Cancel()
}
