// Package follow is list-and-watch for actors, on the hub (the local replica) or the feed (a node's watch
// stream). The actor lists the current objects, receives a message when they change, and lists them again if
// it has fallen too far behind.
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

// batchSize is the maximum number of changes per call of Apply.
const batchSize = 1000

// Source is a watch. It delivers each change once, in order.
type Source[C any] interface {
	// Next returns at most max changes, and whether to call it again. The error journal.ErrGone means that
	// changes were missed.
	Next(max int) (changes []C, more bool, err error)
	Close()
}

// Woken notifies an actor of new changes. Pass it to the Read method of each of the actor's watches.
type Woken struct{ token *watchToken }

// watchToken identifies a watch by its address, so that a Woken from before a relist or restart is ignored.
type watchToken struct{ _ byte } // not empty, because empty structs can share an address

// Changes is one actor's list-and-watch loop.
type Changes[C any] struct {
	// What names the watched resources in errors.
	What string
	// Begin opens a watch, and returns it with a function that processes the initial list. wake may be called
	// from any goroutine.
	Begin func(wake func()) (source Source[C], list func(ctx actor.Context))
	// Apply processes a batch of changes.
	Apply func(ctx actor.Context, changes []C)

	source Source[C]
	token  *watchToken
}

// Follow starts or restarts the watch, and processes the initial list.
func (c *Changes[C]) Follow(ctx actor.Context) {
	c.Close()
	self, root := ctx.Self(), ctx.ActorSystem().Root
	token := new(watchToken)
	c.token = token
	source, list := c.Begin(func() { root.Send(self, Woken{token}) })
	c.source = source // set first, so that Close works even if list panics
	list(ctx)
}

// Read applies all new changes, or relists if some were missed.
func (c *Changes[C]) Read(ctx actor.Context, w Woken) {
	if c.source == nil || w.token != c.token {
		return
	}
	for more := true; more; {
		var changes []C
		var err error
		changes, more, err = c.source.Next(batchSize)
		if errors.Is(err, journal.ErrGone) {
			c.Follow(ctx)
			return
		}
		if err != nil {
			panic(fmt.Errorf("follow %s: %w", c.What, err))
		}
		if len(changes) > 0 {
			for _, change := range changes {
				if t := traceOf(change); t.Traced() {
					tracing.Follow(ctx, t)
				}
			}
			c.Apply(ctx, changes)
		}
	}
}

func traceOf(change any) tracing.Context {
	if c, ok := change.(interface{ Because() tracing.Context }); ok {
		return c.Because()
	}
	return tracing.Context{}
}

// Close stops the watch, if one is open.
func (c *Changes[C]) Close() {
	if c.source != nil {
		c.source.Close()
		c.source = nil
	}
}

// Aspect watches one projection of a resource's objects. It calls notify initially, and when an object is
// added or deleted or its projection changes. Other updates are filtered out, so their cost is independent
// of the number of objects.
func Aspect[T comparable](hub *journal.Hub, resource string, project func(api.Object) T, notify func(actor.Context)) *Changes[journal.Changed] {
	return &Changes[journal.Changed]{
		What: resource,
		Begin: func(wake func()) (Source[journal.Changed], func(actor.Context)) {
			return Hub(hub, wake, resource), notify
		},
		Apply: func(ctx actor.Context, changes []journal.Changed) {
			if journal.Differ(changes, project) {
				notify(ctx)
			}
		},
	}
}

// Hub watches resources in hub, starting at its current version.
func Hub(hub *journal.Hub, wake func(), resources ...string) Source[journal.Changed] {
	return cursor{hub.Subscribe(hub.Seq(), wake, resources...)}
}

type cursor struct{ *journal.Cursor }

// Next implements [Source].
func (c cursor) Next(limit int) (changes []journal.Changed, more bool, err error) {
	changes, _, err = c.Cursor.Next(limit)
	return changes, len(changes) >= limit, err
}

// Feed lists and watches the objects that every node may read. feed.Feed implements it.
type Feed interface {
	All(resources ...string) ([]api.Object, uint64, error)
	Follow(from uint64, wake func(), resources ...string) feed.Follower
}

// Objects lists and watches resources in the feed. begin receives each full list with its sequence number,
// and apply the later changes.
func Objects(f Feed, what string, begin func(ctx actor.Context, all []api.Object, seq uint64),
	apply func(ctx actor.Context, changes []feed.ObjectChange), resources ...string,
) *Changes[feed.ObjectChange] {
	return &Changes[feed.ObjectChange]{What: what, Apply: apply, Begin: func(wake func()) (Source[feed.ObjectChange], func(actor.Context)) {
		all, seq, err := f.All(resources...)
		if err != nil {
			panic(fmt.Errorf("read %s: %w", what, err))
		}
		list := func(ctx actor.Context) { begin(ctx, all, seq) }
		return f.Follow(seq, wake, resources...), list
	}}
}
