// Package family supervises one child actor per object of a kind, and notifies the child of
// changes that concern its object. With a [Dormancy], a large family starts a child only when
// the child has work to do.
//
//	Supervisor  control: one-for-one for the families
//	Accepts     supervise.Suspended supervise.Retrying
//	Emits       reconcile.Look to its children
//	On restart  its children are stopped and re-created from the objects in the hub
package family

import (
	"cmp"
	"slices"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/children"
	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// Route maps a change to the objects that must be reconciled.
type Route func(journal.Changed) []api.Key

// Config describes a family.
type Config struct {
	Deps     reconcile.Deps
	Resource string   // each of its objects has a child
	Why      string   // a one-line description of a child
	Also     []string // other resources to watch
	Route    Route    // required if Also is set
	Child    func(key api.Key) actor.Producer
	// Fallback, if set, runs while the child for key is suspended. It corrects state that would do harm if stale.
	Fallback func(key api.Key) actor.Producer
	Dormancy
}

// New returns the producer of a family.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		f := &family{config: c, suspended: map[api.Key]bool{}}
		f.changes = follow.Changes[journal.Changed]{What: c.Resource, Begin: f.subscribe, Apply: f.changed}
		return f
	}
}

type family struct {
	config    Config
	changes   follow.Changes[journal.Changed]
	children  children.Table[api.Key]
	fallbacks children.Table[api.Key]
	suspended map[api.Key]bool // the children that have exceeded their restart limit
}

// Receive implements [actor.Actor].
func (f *family) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		f.changes.Follow(ctx)
	case follow.Woken:
		f.changes.Read(ctx, m)
	case supervise.Suspended:
		f.setSuspended(ctx, m.Child, true)
	case supervise.Retrying:
		f.setSuspended(ctx, m.Child, false)
	case *actor.Terminated:
		f.childTerminated(ctx, m.Who)
	case *actor.Stopping, *actor.Restarting:
		f.children.Close()
		f.fallbacks.Close()
		f.changes.Close()
	default:
		supervise.Unknown(ctx)
	}
}

// resync starts, notifies and stops children to match a full list of the objects.
func (f *family) resync(ctx actor.Context) {
	hub := f.config.Deps.Hub
	wanted := map[api.Key]bool{}
	for _, record := range hub.List(f.config.Resource, "") {
		wanted[record.Key] = true
		f.syncChild(ctx, record.Key)
	}
	for _, key := range slices.SortedFunc(slices.Values(f.children.Keys()), api.Key.Compare) {
		if !wanted[key] {
			f.children.Stop(ctx, key)
		}
	}
}

// subscribe opens the watch, and returns it with the function that processes the initial list.
func (f *family) subscribe(wake func()) (follow.Source[journal.Changed], func(actor.Context)) {
	resources := append([]string{f.config.Resource}, f.config.Also...)
	return follow.Hub(f.config.Deps.Hub, wake, resources...), f.resync
}

// changed notifies each affected child once.
func (f *family) changed(ctx actor.Context, changes []journal.Changed) {
	notified := map[api.Key]bool{}
	for _, c := range changes {
		tracing.Follow(ctx, c.Because()) // continue the trace of the write
		for _, key := range f.affectedKeys(c) {
			if !notified[key] {
				notified[key] = true
				f.syncChild(ctx, key)
			}
		}
	}
}

func (f *family) affectedKeys(c journal.Changed) []api.Key {
	key := cmp.Or(c.New, c.Old).Key
	if key.Resource == f.config.Resource {
		keys := []api.Key{key}
		if f.config.Route != nil {
			keys = append(keys, f.config.Route(c)...)
		}
		return keys
	}
	return f.config.Route(c)
}

// syncChild starts or stops the child for key as needed, or else asks it to reconcile.
func (f *family) syncChild(ctx actor.Context, key api.Key) {
	if _, ok := f.config.Deps.Hub.Get(key); !ok {
		f.children.Stop(ctx, key)
		return
	}
	switch {
	case f.children.Running(key):
		f.children.Send(ctx, key, reconcile.Look{})
		f.syncFallback(ctx, key)
	case !f.children.Has(key) && !f.canStayDormant(key):
		f.spawn(ctx, key)
	}
}

func childName(key api.Key) string {
	if key.Namespace == "" {
		return key.Name
	}
	return key.Namespace + "." + key.Name
}

func (f *family) spawn(ctx actor.Context, key api.Key) {
	leaf := supervise.Leaf(childName(key), f.config.Why, f.config.Child(key))
	f.children.Start(ctx, key, leaf.For(mailbox.Subject{Object: key}))
}

// childTerminated removes a stopped child, and starts a new one if its object was re-created meanwhile.
func (f *family) childTerminated(ctx actor.Context, pid *actor.PID) {
	if key, ok := f.fallbacks.Remove(pid); ok {
		f.syncFallback(ctx, key)
	}
	if key, ok := f.children.Remove(pid); ok {
		delete(f.suspended, key)
		if _, exists := f.config.Deps.Hub.Get(key); exists {
			f.spawn(ctx, key)
		}
		f.syncFallback(ctx, key)
	}
}
