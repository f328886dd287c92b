package reconcile

import (
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Ensure returns the change that creates or updates the object with the key, or nothing if the object is up
// to date. T must be the key's built-in kind. Ensure panics if the stored object cannot be decoded.
//
// mutate sets the fields that the caller owns. It receives a copy of the stored object, or a new object that
// has only its kind, namespace and name. The result is neither defaulted nor validated.
//
// The write is rejected if the object has changed since Ensure read it. A caller that has inspected the object
// before must therefore pass the same snapshot.
func Ensure[T api.Object](from journal.Getter, key api.Key, mutate func(T)) []command.Change {
	return ensure(from, key, func(o api.Object) { mutate(o.(T)) })
}

// ensure is not generic, so that importers do not compile it again.
func ensure(from journal.Getter, key api.Key, mutate func(api.Object)) []command.Change {
	stored := journal.MustLookup[api.Object](from, key)
	if stored == nil {
		created := api.Named(key)
		created.GetObjectKind().SetGroupVersionKind(api.KindFor(key.Resource).GroupVersionKind)
		mutate(created)
		return []command.Change{{Op: command.Create, Key: key, Object: created}}
	}
	updated := stored.DeepCopyObject().(api.Object)
	mutate(updated)
	if api.Same(stored, updated) {
		return nil
	}
	return []command.Change{command.Replace(stored, updated)}
}
