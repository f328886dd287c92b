// Package follow lets an actor watch the hub or the node's feed. The actor lists the current
// objects, receives a message when they change, and lists them again if it has fallen too far
// behind.
package follow

import (
	"errors"
	"fmt"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// batch is how many changes are taken over at once.
const batch = 1000

// Source has the changes, each once and in order.
type Source[C any] interface {
	// Next returns at most max changes; more says whether to call again. The error
	// journal.ErrGone means that some are lost.
	Next(max int) (changes []C, more bool, err error)
	Close()
}

// Woken tells an actor that there is something to read.
type Woken struct{ by *mark }

// mark tells a source from those before it, also of an earlier life of the actor.
type mark struct{ _ byte }

// Changes are what one actor follows.
type Changes[C any] struct {
	// What they are of, for errors.
	What string
	// Begin returns the source of what comes from now on, and what takes over all
	// that there is. wake may be called from anywhere.
	Begin func(wake func()) (source Source[C], take func(ctx actor.Context))
	// Apply takes over changes.
	Apply func(ctx actor.Context, changes []C)

	source Source[C]
	mark   *mark
}

// Follow begins, or begins anew.
func (c *Changes[C]) Follow(ctx actor.Context) {
	c.Close()
	self, root := ctx.Self(), ctx.ActorSystem().Root
	m := new(mark)
	c.mark = m
	source, take := c.Begin(func() { root.Send(self, Woken{m}) })
	c.source = source // which is closed also if what follows panics
	take(ctx)
}

// Read takes over what has changed since.
func (c *Changes[C]) Read(ctx actor.Context, w Woken) {
	if c.source == nil || w.by != c.mark {
		return
	}
	for more := true; more; {
		var changes []C
		var err error
		changes, more, err = c.source.Next(batch)
		if errors.Is(err, journal.ErrGone) {
			c.Follow(ctx)
			return
		}
		if err != nil {
			panic(fmt.Errorf("follow %s: %w", c.What, err))
		}
		if len(changes) > 0 {
			for _, change := range changes {
				if t := because(change); t.Traced() {
					tracing.Follow(ctx, t)
				}
			}
			c.Apply(ctx, changes)
		}
	}
}

// because is the trace that a change is a part of.
func because(change any) tracing.Context {
	if c, ok := change.(interface{ Because() tracing.Context }); ok {
		return c.Because()
	}
	return tracing.Context{}
}

// Close ends it, if it has begun.
func (c *Changes[C]) Close() {
	if c.source != nil {
		c.source.Close()
		c.source = nil
	}
}

// Aspect is for an actor that looks at all objects of a resource, and at one aspect of each. It
// calls look at the beginning, and when one comes, goes or differs in that: most changes
// then cost the same however many there are.
func Aspect[T comparable](hub *journal.Hub, resource string, of func(api.Object) T, look func(actor.Context)) *Changes[journal.Changed] {
	return &Changes[journal.Changed]{
		What: resource,
		Begin: func(wake func()) (Source[journal.Changed], func(actor.Context)) {
			return Hub(hub, wake, resource), look
		},
		Apply: func(ctx actor.Context, changes []journal.Changed) {
			if journal.Differ(changes, of) {
				look(ctx)
			}
		},
	}
}

// Hub is the source of the changes of resources from now on.
func Hub(hub *journal.Hub, wake func(), resources ...string) Source[journal.Changed] {
	return cursor{hub.Subscribe(hub.Seq(), wake, resources...)}
}

type cursor struct{ *journal.Cursor }

// Next implements [Source].
func (c cursor) Next(most int) (changes []journal.Changed, more bool, err error) {
	changes, _, err = c.Cursor.Next(most)
	return changes, len(changes) >= most, err
}

// Feed is what all machines may read. feed.Feed implements it.
type Feed interface {
	All(resources ...string) ([]api.Object, uint64, error)
	Follow(from uint64, wake func(), resources ...string) feed.Follower
}

// Objects follows resources of the feed. begin gets all that there are, and the
// sequence as of which this is so.
func Objects(f Feed, what string, begin func(ctx actor.Context, all []api.Object, seq uint64),
	apply func(ctx actor.Context, changes []feed.ObjectChange), resources ...string,
) *Changes[feed.ObjectChange] {
	return &Changes[feed.ObjectChange]{What: what, Apply: apply, Begin: func(wake func()) (Source[feed.ObjectChange], func(actor.Context)) {
		all, seq, err := f.All(resources...)
		if err != nil {
			panic(fmt.Errorf("read %s: %w", what, err))
		}
		return f.Follow(seq, wake, resources...), func(ctx actor.Context) { begin(ctx, all, seq) }
	}}
}
