package family

import (
	"time"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// A family is a supervisor with one child actor per object. A dormant object has no child until it needs one.

// Dormancy lets a large family omit the children that would be idle. Each child takes a few kilobytes, which
// every garbage collection scans. With the zero value, every object has a child.
type Dormancy struct {
	Beyond int // the number of children from which idle ones are omitted
	// Decider returns the initial state that the object's child would have.
	Decider func(key api.Key) Sleeper
}

// Sleeper is a Decider (a controller's logic; see [reconcile.Decider]) that the family can evaluate without
// starting an actor.
type Sleeper interface {
	reconcile.Explainer
	// Blank reports whether the Decider can be discarded without losing state.
	Blank() bool
}

// canStayDormant reports whether an object without a child still needs none, by a trial reconcile. It is
// called for every change that affects the object.
func (f *family) canStayDormant(key api.Key) (dormant bool) {
	if f.config.Decider == nil || f.children.Len() < f.config.Beyond {
		return false
	}
	// After a panic the result is false. The child then starts, and hits the same panic without failing the family.
	defer func() { _ = recover() }()
	decider := f.config.Decider(key)
	d := decider.Decide(f.now())
	idle := len(d.Changes) == 0 && d.Again == 0 && d.Task == nil
	return idle && decider.Blank()
}

// Why implements [why.Teller], for the objects that have no child.
func (f *family) Why(about api.Key) *messages.Reason {
	if f.config.Decider == nil || about.Resource != f.config.Resource {
		return nil
	}
	return f.config.Decider(about).Explain(about, f.now())
}

func (f *family) now() time.Time { return f.config.Deps.Kernel.New().Now() }
