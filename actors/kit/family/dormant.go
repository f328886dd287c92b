package family

import (
	"time"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// Dormancy lets a large family do without the children that would only wait: each is some
// kilobytes, which the collector reads again and again. The zero value has a child for every object.
type Dormancy struct {
	Beyond int // so many children
	// Decider is that of an object's child, as it would begin.
	Decider func(key api.Key) Sleeper
}

// Sleeper is a decider that may need no actor.
type Sleeper interface {
	reconcile.Explainer
	// Blank tells whether it knows nothing that a fresh one would not.
	Blank() bool
}

// sleeps tells whether an object that has no child needs none now. It is asked again at
// each change that its child would hear of.
func (f *family) sleeps(key api.Key) (may bool) {
	if f.config.Decider == nil || len(f.children) < f.config.Beyond {
		return false
	}
	defer func() { _ = recover() }() // its child meets the same bug, and fails alone
	decider := f.config.Decider(key)
	d := decider.Decide(f.now())
	return len(d.Changes) == 0 && d.Again == 0 && d.Task == nil && decider.Blank()
}

// Why implements [why.Teller], for the objects that have no child.
func (f *family) Why(about api.Key) *messages.Reason {
	if f.config.Decider == nil || about.Resource != f.config.Resource {
		return nil
	}
	return f.config.Decider(about).Explain(about, f.now())
}

func (f *family) now() time.Time { return f.config.Deps.Kernel.New().Now() }
