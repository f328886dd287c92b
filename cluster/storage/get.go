package storage

import (
	"context"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Get is an object as it stands, which is shared: never change it. One that
// does not exist is a NotFound of Kubernetes.
func (s *Store) Get(ctx context.Context, key api.Key) (api.Object, error) {
	state, err := s.State(ctx)
	if err != nil {
		return nil, err
	}
	return of(state, key)
}

// Known is Get as this machine has it, which may be behind.
func (s *Store) Known(_ context.Context, key api.Key) (api.Object, error) {
	state, err := s.any()
	if err != nil {
		return nil, err
	}
	return of(state, key)
}

func of(state *journal.State, key api.Key) (api.Object, error) {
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

// List are the objects of a kind in a namespace as they stand, which are shared:
// never change them.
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
