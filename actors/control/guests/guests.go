// Package guests runs embedded Kubernetes controllers ("guests"), each as an actor. A guest
// starts when the first object of its kind is created. It stops after the last one is deleted,
// or when the leadership term ends. Guests read the local replica and write through the API,
// like any client.
//
//	Supervisor  control: a family, which suspends a guest that exceeds its restart limit
//	Accepts     nothing except its own internal messages
//	Emits       nothing: guests call the API
//	On restart  all guests stop, and those still needed start again; a single guest restarts with back-off
package guests

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/actors/kit/children"
	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// Guest describes an embedded Kubernetes controller.
type Guest struct {
	Name    string
	Why     string   // a one-line description
	Kinds   []string // the guest runs while an object of one of these resources exists
	Account string   // its ServiceAccount in kube-system, or the user system:kube-controller-manager
	Package string   // its import path, for attributing panics
	// Only, if set, selects the objects of Kinds that count.
	Only func(api.Object) bool
	// FollowsCA restarts the guest at each step of a CA rotation.
	FollowsCA bool
	// Scheduled restarts the guest when the clock is stepped, because its timers stand for times of day.
	Scheduled bool
	// Left, if set, reports whether the guest has work even without an object of Kinds.
	Left func(*journal.State) bool
	// Looks lists the resources besides Kinds whose new objects may make Left true.
	Looks []string
	// New creates the controller. run blocks until its context is done.
	New func(context.Context, Host) (run func(context.Context), err error)
}

// Host holds the dependencies that a guest is given.
type Host struct {
	Hub       *journal.Hub
	Informers informers.SharedInformerFactory // backed by the local replica
	Client    kubernetes.Interface
	Config    *rest.Config          // the client's configuration, for creating other clients
	CA        func() *pki.Authority // nil if the node has no CA
	Now       func() time.Time
}

// Config holds the dependencies of the guests' supervisor.
type Config struct {
	Kernel mailbox.Kernel // provides the clock, timers and background calls
	Hub    *journal.Hub   // this node's replica of the cluster state
	Guests []Guest
	// Client returns the API client configuration for a ServiceAccount in kube-system. Its requests are rejected
	// once life is done or the leadership term ends.
	Client func(life context.Context, account string) *rest.Config
	CA     func() *pki.Authority // signs CertificateSigningRequests; may be nil
}

// linger is how long a guest keeps running after its last object is deleted. Another object often follows, and
// cleanup may still be pending.
const linger = time.Minute

// New returns the producer of the guests' supervisor.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		f := &family{config: c, work: c.Kernel.New()}
		var kinds []string
		for _, g := range c.Guests {
			kinds = append(kinds, g.Kinds...)
			kinds = append(kinds, g.Looks...)
		}
		f.changes = follow.Changes[journal.Changed]{What: "the objects of embedded controllers", Apply: f.applyChanges, Begin: func(wake func()) (follow.Source[journal.Changed], func(actor.Context)) {
			return follow.Hub(c.Hub, wake, kinds...), f.relist
		}}
		return f
	}
}

// family is the supervisor actor, with one child for each running guest.
type family struct {
	config    Config
	work      mailbox.Work
	changes   follow.Changes[journal.Changed]
	children  children.Table[string]      // by the guest's name
	selected  map[string]map[api.Key]bool // by the guest's name: the objects that its Only accepts
	lingering bool                        // a lingered message is scheduled
}

// lingered triggers a check for idle guests, linger after a deletion.
type lingered struct{}

// Receive implements [actor.Actor].
func (f *family) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		f.changes.Follow(ctx)
	case follow.Woken:
		f.changes.Read(ctx, m)
	case lingered:
		f.lingering = false
		f.syncGuests(ctx)
	case *actor.Terminated:
		if _, ok := f.children.Remove(m.Who); ok {
			f.syncGuests(ctx) // the guest may be needed again
		}
	case *actor.Stopping, *actor.Restarting:
		f.children.Close()
		f.work.Cancel()
		f.changes.Close()
	default:
		supervise.Unknown(ctx)
	}
}

// relist starts over from the replica's current state.
func (f *family) relist(ctx actor.Context) {
	f.selected = map[string]map[api.Key]bool{}
	for _, g := range f.config.Guests {
		if g.Only == nil {
			continue
		}
		f.selected[g.Name] = map[api.Key]bool{}
		for _, kind := range g.Kinds {
			for _, r := range f.config.Hub.List(kind, "") {
				f.track(r.Key, r)
			}
		}
	}
	f.syncGuests(ctx)
}

// track updates selected for one object, and reports whether a guest no longer selects it. r is nil if the object was
// deleted.
func (f *family) track(key api.Key, r *journal.Record) (deselected bool) {
	for i := range f.config.Guests {
		g := &f.config.Guests[i]
		selected := f.selected[g.Name]
		if selected == nil || !slices.Contains(g.Kinds, key.Resource) {
			continue
		}
		wasSelected := selected[key]
		delete(selected, key)
		if r != nil {
			if o, err := r.Peek(); err == nil && g.Only(o) { // Peek keeps no decoded copy
				selected[key] = true
			}
		}
		if wasSelected && !selected[key] {
			deselected = true
		}
	}
	return deselected
}

// needed reports whether g has work.
func (f *family) needed(g *Guest) bool {
	snapshot := f.config.Hub.Snapshot()
	if len(f.selected[g.Name]) > 0 || g.Only == nil && slices.ContainsFunc(g.Kinds, snapshot.Any) {
		return true
	}
	return g.Left != nil && g.Left(snapshot)
}

// syncGuests starts the guests that are needed and stops the others.
func (f *family) syncGuests(ctx actor.Context) {
	for i := range f.config.Guests {
		g := &f.config.Guests[i]
		switch {
		case !f.needed(g):
			f.children.Stop(ctx, g.Name)
		case !f.children.Has(g.Name):
			f.startGuest(ctx, g)
		}
	}
}

// applyChanges starts the guests that new objects need, and schedules a check for idle guests when an object
// is deleted or no longer selected.
func (f *family) applyChanges(ctx actor.Context, changes []journal.Changed) {
	created := map[string]bool{}
	gone := false
	for _, c := range changes {
		deselected := f.track(cmp.Or(c.New, c.Old).Key, c.New)
		gone = gone || deselected || c.New == nil
		if c.Old == nil && c.New != nil {
			created[c.New.Key.Resource] = true
		}
	}
	wasCreated := func(kind string) bool { return created[kind] }
	for i := range f.config.Guests {
		g := &f.config.Guests[i]
		if f.children.Has(g.Name) {
			continue
		}
		hasNewObject := slices.ContainsFunc(g.Kinds, wasCreated) || slices.ContainsFunc(g.Looks, wasCreated)
		if hasNewObject && f.needed(g) {
			f.startGuest(ctx, g)
		}
	}
	if gone && f.children.Len() > 0 && !f.lingering {
		f.lingering = true
		f.work.After(ctx, linger, lingered{})
	}
}

func (f *family) startGuest(ctx actor.Context, g *Guest) {
	f.children.Start(ctx, g.Name, supervise.Leaf(g.Name, g.Why, f.guest(g)))
}
