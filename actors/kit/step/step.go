// Package step lets an actor write slow work as a sequence of steps. A background call or a timer takes a
// continuation: the function that the actor runs next, inside Receive. One case serves all of them:
//
//	case step.Continuation:
//		m.Run(ctx)
//
// Continuations travel through the actor's [mailbox.Work]. One that was cancelled never runs, even if it is
// already in the mailbox, and a restarted actor never runs its predecessor's.
//
// Each step has a name, such as "pull image", which "troupe actors describe" and "troupe trace" show. Statistics
// are kept by name, so a name never contains an object's name or other input.
package step

import (
	"context"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
)

// Continuation is the message that resumes an actor after a call or a timer.
type Continuation = *mailbox.Continuation

// Call runs call in the background, and passes its results to then. call must not access the actor's fields.
//
// then waits for call to return even after the deadline, so that a retry never overlaps the earlier attempt. For the
// same reason, a restarted actor's call begins only once its predecessor's call of that name has returned.
func Call[T any](ctx actor.Context, work mailbox.Work, name string, deadline Deadline,
	call func(context.Context) (T, error), then func(actor.Context, T, error),
) context.CancelFunc {
	return Go(ctx, work, name, deadline, func(c context.Context) any {
		result, err := call(c)
		return &mailbox.Continuation{Name: name, Run: func(ctx actor.Context) { then(ctx, result, err) }}
	})
}

// Do is [Call] for a function with one result, usually an error.
func Do[T any](ctx actor.Context, work mailbox.Work, name string, deadline Deadline,
	call func(context.Context) T, then func(actor.Context, T),
) context.CancelFunc {
	return Go(ctx, work, name, deadline, func(c context.Context) any {
		result := call(c)
		return &mailbox.Continuation{Name: name, Run: func(ctx actor.Context) { then(ctx, result) }}
	})
}

// Go is [Call] without a continuation: the actor receives the result as a message, unless it is nil.
func Go(ctx actor.Context, work mailbox.Work, name string, deadline Deadline, call func(context.Context) any) context.CancelFunc {
	options := deadline.options
	options.Name = name
	return mailbox.GoWith(ctx, work, options, call)
}
