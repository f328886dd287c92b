// Package family supervises one child actor per object of a kind, and notifies the child of
// changes that concern its object. With a [Dormancy], a large family starts a child only when
// the child has work to do.
//
//	Supervisor  control: one-for-one for the families
//	Accepts     nothing except its own internal messages
//	Emits       reconcile.Look to its children
//	On restart  its children are stopped and re-created from the objects in the hub
package family

import (
	"fmt"
	"maps"
	"slices"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// Route tells which objects' actors a change concerns.
type Route func(journal.Changed) []api.Key

// Config says whose family it is.
type Config struct {
	Deps     reconcile.Deps
	Resource string                           // each of its objects has a child
	Why      string                           // what a child does, in a line
	Also     []string                         // further resources whose changes matter to children
	Route    Route                            // which children a change of those concerns
	Child    func(key api.Key) actor.Producer // what spawns a child
	Dormancy
}

// New returns what spawns a family.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		f := &family{config: c, children: map[api.Key]*child{}, keys: map[string]api.Key{}}
		f.changes = follow.Changes[journal.Changed]{What: c.Resource, Begin: f.follow, Apply: f.changed}
		return f
	}
}

type family struct {
	config   Config
	changes  follow.Changes[journal.Changed]
	stopping bool
	children map[api.Key]*child
	keys     map[string]api.Key // by the child's PID
}

type child struct {
	pid    *actor.PID
	ending bool
}

// Receive implements [actor.Actor].
func (f *family) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		f.changes.Follow(ctx)
	case follow.Woken:
		f.changes.Read(ctx, m)
	case *actor.Terminated:
		f.ended(ctx, m.Who)
	case *actor.Stopping, *actor.Restarting:
		f.stopping = true
		f.changes.Close()
	default:
		supervise.Unknown(ctx)
	}
}

// begin makes the family fit what the hub holds.
func (f *family) begin(ctx actor.Context) {
	hub := f.config.Deps.Hub
	wanted := map[api.Key]bool{}
	for _, record := range hub.List(f.config.Resource, "") {
		wanted[record.Key] = true
		f.look(ctx, record.Key)
	}
	for _, key := range slices.SortedFunc(maps.Keys(f.children), api.Key.Compare) {
		if !wanted[key] {
			f.end(ctx, key)
		}
	}
}

func (f *family) follow(wake func()) (follow.Source[journal.Changed], func(actor.Context)) {
	return follow.Hub(f.config.Deps.Hub, wake, append([]string{f.config.Resource}, f.config.Also...)...), f.begin
}

// changed tells those to look whom the changes concern.
func (f *family) changed(ctx actor.Context, changes []journal.Changed) {
	told := map[api.Key]bool{}
	for _, c := range changes {
		tracing.Follow(ctx, c.Because())
		for _, key := range f.concerns(c) {
			if !told[key] {
				told[key] = true
				f.look(ctx, key)
			}
		}
	}
}

// concerns lists the children that a change matters to.
func (f *family) concerns(c journal.Changed) []api.Key {
	key := keyOf(c)
	if key.Resource == f.config.Resource {
		keys := []api.Key{key}
		if f.config.Route != nil {
			keys = append(keys, f.config.Route(c)...)
		}
		return keys
	}
	return f.config.Route(c)
}

func keyOf(c journal.Changed) api.Key {
	if c.New != nil {
		return c.New.Key
	}
	return c.Old.Key
}

// look tells the child of key to look, making or ending it as its object comes or goes.
func (f *family) look(ctx actor.Context, key api.Key) {
	c := f.children[key]
	if _, ok := f.config.Deps.Hub.Get(key); !ok {
		f.end(ctx, key)
		return
	}
	switch {
	case c == nil && f.sleeps(key):
	case c == nil:
		f.spawn(ctx, key)
	case !c.ending:
		ctx.Send(c.pid, reconcile.Look{})
	}
}

func (f *family) spawn(ctx actor.Context, key api.Key) {
	name := key.Name
	if key.Namespace != "" {
		name = key.Namespace + "." + key.Name
	}
	pid, err := supervise.Spawn(ctx, supervise.Leaf(name, f.config.Why, f.config.Child(key)))
	if err != nil {
		panic(fmt.Errorf("start the actor of %s: %w", key, err))
	}
	f.children[key], f.keys[pid.Id] = &child{pid: pid}, key
}

func (f *family) end(ctx actor.Context, key api.Key) {
	if c := f.children[key]; c != nil && !c.ending {
		c.ending = true
		ctx.Stop(c.pid)
	}
}

// ended forgets a child that has stopped; one whose object came back meanwhile is made anew.
func (f *family) ended(ctx actor.Context, pid *actor.PID) {
	key, ok := f.keys[pid.Id]
	if !ok || f.stopping {
		return
	}
	delete(f.keys, pid.Id)
	delete(f.children, key)
	if _, ok := f.config.Deps.Hub.Get(key); ok {
		f.spawn(ctx, key)
	}
}
