// Package why defines how an actor reports what it is waiting for. Package supervise responds
// on behalf of every actor: it calls an actor that implements [Teller], and returns no reason
// for any other.
package why

import (
	"fmt"
	"runtime/debug"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

type (
	// Question asks an actor what it waits for. The answer is Told.
	Question struct {
		About api.Key // which of those that it looks after; zero: itself
	}

	// Told answers Question.
	Told struct {
		Reason *messages.Reason // nil: no opinion
		Err    error            // a bug: the actor goes on as it was
	}
)

// Teller is an actor that knows what it waits for. Why reads its state and changes
// nothing; it is called for the actor's mailbox.
//
// What others know it leaves to them, by [Object] and [Actor] among the causes; an
// answer that is one of these is theirs alone.
type Teller interface {
	Why(about api.Key) *messages.Reason
}

// Answer asks the actor whose ctx this is, and tells whoever sent the question.
func Answer(ctx actor.ReceiverContext, sender *actor.PID, q Question) {
	if sender == nil {
		return
	}
	ctx.ActorSystem().Root.Send(sender, tell(ctx.Actor(), q))
}

func tell(a actor.Actor, q Question) (t Told) {
	defer func() {
		if r := recover(); r != nil {
			t = Told{Err: fmt.Errorf("the actor panicked while reporting its status: %v\n%s", r, debug.Stack())}
		}
	}()
	if teller, ok := a.(Teller); ok {
		t.Reason = teller.Why(q.About)
	}
	return t
}

// Done is the reason of somebody who waits for nothing.
func Done(format string, args ...any) *messages.Reason {
	return reason(messages.ReasonState_REASON_STATE_DONE, format, args)
}

// Waiting is that of somebody who goes on by itself.
func Waiting(format string, args ...any) *messages.Reason {
	return reason(messages.ReasonState_REASON_STATE_WAITING, format, args)
}

// Stuck is that of somebody who needs help, or luck.
func Stuck(format string, args ...any) *messages.Reason {
	return reason(messages.ReasonState_REASON_STATE_STUCK, format, args)
}

// Silent is that of somebody who should know and says nothing.
func Silent(format string, args ...any) *messages.Reason {
	return reason(messages.ReasonState_REASON_STATE_SILENT, format, args)
}

func reason(state messages.ReasonState, format string, args []any) *messages.Reason {
	return &messages.Reason{State: state, Text: fmt.Sprintf(format, args...)}
}

// Object is what an object waits for, to be asked.
func Object(key api.Key) *messages.Reason {
	return &messages.Reason{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name}
}

// Actor is what an actor of this machine says about an object, to be asked.
func Actor(path string, about api.Key) *messages.Reason {
	r := Object(about)
	r.Actor = path
	return r
}

// On is r of a machine: to be asked there.
func On(node string, r *messages.Reason) *messages.Reason {
	r.Node = node
	return r
}

// Of is r of somebody who is no object, such as a container.
func Of(name string, r *messages.Reason) *messages.Reason {
	r.Name = name
	return r
}

// KeyOf is the object that a reason is about.
func KeyOf(r *messages.Reason) api.Key {
	return api.Key{Resource: r.GetResource(), Namespace: r.GetNamespace(), Name: r.GetName()}
}

// Open tells whether a reason is yet to be asked.
func Open(r *messages.Reason) bool { return r.GetText() == "" }

// Time is t in a reason; zero is not known.
func Time(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

// Since is r with since when it is so, and when the next try is; zero is not known,
// and none.
func Since(r *messages.Reason, since, next time.Time) *messages.Reason {
	r.Since, r.NextTry = Time(since), Time(next)
	return r
}

// For is r with what it waits for.
func For(r *messages.Reason, causes ...*messages.Reason) *messages.Reason {
	r.Causes = append(r.Causes, causes...)
	return r
}
