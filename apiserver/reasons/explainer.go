package reasons

import (
	"context"
	"slices"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// An inquiry is one request of "troupe why". A walk builds a tree of reasons by querying actors, and a diagnosis
// then refines that tree with what the actors do not know, such as statuses and events.

// Explainer holds a feature's hooks into "troupe why". Each feature builds its own in a file of this
// package, so that all output passes the same authorization. Every field is optional.
type Explainer struct {
	// actor returns the path of the actor that manages an object, or "" for the default of [walk.ownActor].
	actor func(api.Key) string
	// answer can replace the answer of an object's own actor.
	answer func(w *walk, ctx context.Context, about api.Key, own *messages.Reason) *messages.Reason
	// refine adds to the reason of each object in a tree, and refineRoot only to the root's.
	refine     func(*diagnosis, context.Context, *messages.Reason, api.Object)
	refineRoot func(*messages.Reason, api.Object)
	// notes returns details that are shown only if the object is explained by itself.
	notes func(*diagnosis, context.Context, api.Object) []*messages.Reason
	// suspects returns a cheap test for the objects that a list of problems must examine.
	suspects func(*inquiry) func(api.Object) bool
}

// featureSuspects combines the explainers' suspects with the objects that misspell or misplace a feature's annotation.
func (q *inquiry) featureSuspects() func(api.Object) bool {
	tests := []func(api.Object) bool{hasAnnotationProblem}
	for _, e := range q.deps.Explainers {
		if e.suspects != nil {
			tests = append(tests, e.suspects(q))
		}
	}
	return func(o api.Object) bool {
		return slices.ContainsFunc(tests, func(suspect func(api.Object) bool) bool { return suspect(o) })
	}
}
