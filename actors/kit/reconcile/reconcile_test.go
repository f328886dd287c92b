package reconcile_test

import (
	"errors"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// The reconcile loop sends a Decider's changes to the registry, the actor that orders all writes, and retries them
// with backoff.

// desired proposes one change until it is committed.
type desired struct{ written bool }

func (w *desired) Decide(time.Time) (d reconcile.Decision) {
	if !w.written {
		d.Changes = []command.Change{{Op: command.Delete, Key: api.Key{Resource: "pods", Namespace: "default", Name: "web"}}}
	}
	return d
}

func (w *desired) Answered(_ []command.Change, _ []command.Result, err error) { w.written = err == nil }

// runWithRejectedWrites runs body with a reconciler whose writes are rejected until *accept is true.
func runWithRejectedWrites(t *testing.T, body func(k *actortest.Kit, accept *bool, tries *int)) {
	const registry = "control/registry"
	var k *actortest.Kit
	accept, tries := false, 0
	kernel := mailbox.Real()
	actortest.Run(t, func() actor.Actor {
		deps := reconcile.Deps{Registry: func() *actor.PID { return k.PID(registry) }, Kernel: kernel}
		return reconcile.New(deps, func(mailbox.Work) reconcile.Decider { return &desired{} })()
	}, func(kit *actortest.Kit) {
		k = kit
		k.Play(registry, func(ctx actor.Context) {
			switch m := ctx.Message().(type) {
			case *command.Sync:
				ctx.Respond(&command.Synced{})
			case *command.Commit:
				tries++
				answer := &command.Committed{ID: m.ID, Results: make([]command.Result, len(m.Changes))}
				if !accept {
					answer.Err, answer.Results = errors.New("no room"), nil
				}
				ctx.Respond(answer)
			}
		})
		body(k, &accept, &tries)
	})
}

// Each Look, the notification of a change, causes an attempt. The backoff depends on how long the fault has lasted,
// not on the number of attempts.
func TestChangesDuringAShortFaultDoNotExtendTheBackoff(t *testing.T) {
	runWithRejectedWrites(t, func(k *actortest.Kit, accept *bool, tries *int) {
		for range 20 {
			k.Tell(reconcile.Look{})
			k.Advance(10 * time.Millisecond)
		}
		*accept = true
		before := *tries
		k.Advance(200 * time.Millisecond) // as long as it has failed
		if before < 20 || *tries != before+1 {
			t.Errorf("tried %d times in the fault and %d after it, want at least 20 and 1", before, *tries-before)
		}
	})
}

// The backoff doubles from 50 ms to 30 s, which results in about a dozen attempts in the first minute.
func TestRetriesBackOffDuringALongFault(t *testing.T) {
	runWithRejectedWrites(t, func(k *actortest.Kit, accept *bool, tries *int) {
		k.Advance(time.Minute)
		if *tries > 15 {
			t.Errorf("tried %d times in a minute", *tries)
		}
		before := *tries
		k.Advance(10 * time.Minute)
		if more := *tries - before; more < 19 || more > 21 { // every 30 s
			t.Errorf("tried %d times in the ten minutes after it", more)
		}
		*accept = true
		k.Advance(30 * time.Second)
		after := *tries
		k.Advance(time.Minute)
		if *tries != after {
			t.Errorf("tried %d times more once it was written", *tries-after)
		}
	})
}
