package storage

import (
	"context"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Get returns an object, or a NotFound error. The read includes every write that completed before the call, so it
// fails with ServiceUnavailable if there is no leader. The object is shared and must not be modified.
func (s *Store) Get(ctx context.Context, key api.Key) (api.Object, error) {
	state, err := s.State(ctx)
	if err != nil {
		return nil, err
	}
	return getObject(state, key)
}

// Get is [Store.Get] for the built-in kind T, which selects the resource.
func Get[T api.Object](ctx context.Context, s *Store, namespace, name string) (T, error) {
	object, err := s.Get(ctx, journal.Key[T](namespace, name))
	typed, _ := object.(T) // nil after an error
	return typed, err
}

// Known is like Get, but reads the local replica, which may be stale.
func (s *Store) Known(_ context.Context, key api.Key) (api.Object, error) {
	state, err := s.localState()
	if err != nil {
		return nil, err
	}
	return getObject(state, key)
}

func getObject(state *journal.State, key api.Key) (api.Object, error) {
	record, ok := state.Get(key)
	if !ok {
		return nil, apierrors.NewNotFound(schema.ParseGroupResource(key.Resource), key.Name)
	}
	o, err := record.Object()
	if err != nil {
		return nil, apierrors.NewInternalError(err)
	}
	return o, nil
}

// List returns the current objects of a kind in a namespace. They are shared and must not be modified.
func (s *Store) List(ctx context.Context, kind *api.Kind, namespace string) ([]api.Object, error) {
	state, err := s.State(ctx)
	if err != nil {
		return nil, err
	}
	records := state.List(kind.GroupResource().String(), namespace)
	all := make([]api.Object, len(records))
	for i, record := range records {
		if all[i], err = record.Object(); err != nil {
			return nil, apierrors.NewInternalError(err)
		}
	}
	return all, nil
}
