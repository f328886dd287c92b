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
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

type (
	// Question requests the reason of an actor. The response is Told.
	Question struct {
		About api.Key // one of the objects that the actor manages; zero for the actor itself
	}

	// Told is the response to Question.
	Told struct {
		Reason *messages.Reason // nil if the actor has nothing to report
		Err    error            // Why panicked; the actor keeps running
	}
)

// Teller is an actor that can report what it is waiting for. Why runs like a message handler
// of the actor, and must not change its state.
//
// To refer to what other actors know, add [Object] or [Actor] as a cause. Return one of them
// directly to delegate the whole response.
type Teller interface {
	Why(about api.Key) *messages.Reason
}

// Answer calls the Why method of the actor of ctx, and sends the result to sender.
func Answer(ctx actor.ReceiverContext, sender *actor.PID, q Question) {
	if sender == nil {
		return
	}
	ctx.ActorSystem().Root.Send(sender, callWhy(ctx.Actor(), q))
}

func callWhy(a actor.Actor, q Question) (t Told) {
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

// Object returns an unresolved reason, which the actor that manages the object will fill in.
func Object(key api.Key) *messages.Reason {
	return &messages.Reason{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name}
}

// Actor returns an unresolved reason about an object, which the actor at path on this node will fill in.
func Actor(path string, about api.Key) *messages.Reason {
	r := Object(about)
	r.Actor = path
	return r
}

// On sets the node on which r is resolved.
func On(node string, r *messages.Reason) *messages.Reason {
	r.Node = node
	return r
}

// Of names the subject of r if that is not an object, such as a container. The name is shown to
// every user who can read the enclosing object.
func Of(name string, r *messages.Reason) *messages.Reason {
	r.Name = name
	return r
}

// KeyOf returns the object that r is about.
func KeyOf(r *messages.Reason) api.Key {
	return api.Key{Resource: r.GetResource(), Namespace: r.GetNamespace(), Name: r.GetName()}
}

// Open reports whether r is unresolved.
func Open(r *messages.Reason) bool { return r.GetText() == "" }

// Time converts t to a timestamp, and the zero time to nil.
func Time(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

// Since sets when the condition of r began, and when the next retry is due. Either can be zero.
func Since(r *messages.Reason, since, next time.Time) *messages.Reason {
	r.Since, r.NextTry = Time(since), Time(next)
	return r
}

// For adds causes to r.
func For(r *messages.Reason, causes ...*messages.Reason) *messages.Reason {
	r.Causes = append(r.Causes, causes...)
	return r
}

// Observation reports that this node measures a failure of an object. r becomes a cause of the
// object's reason, and needs a subject from [Of]. uid can be empty.
func Observation(about api.Key, uid types.UID, r *messages.Reason) *messages.Observation {
	return &messages.Observation{Resource: about.Resource, Namespace: about.Namespace, Name: about.Name, Uid: string(uid), Reason: r}
}
