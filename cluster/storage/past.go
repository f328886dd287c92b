package storage

import (
	"context"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/warning"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

type pastKey struct{}

// At makes a request read objects as they were at a time.
func At(ctx context.Context, at time.Time) context.Context {
	return context.WithValue(ctx, pastKey{}, at)
}

// pastState returns the state at the time set by [At], or nil if the request has none.
func (s *kindStorage) pastState(ctx context.Context, namespace, name string) (*journal.State, error) {
	at, ok := ctx.Value(pastKey{}).(time.Time)
	if !ok {
		return nil, nil
	}
	if s.store.past == nil {
		return nil, apierrors.NewServiceUnavailable("history is not available on this node")
	}
	state, warnings, err := s.store.past(ctx, api.Key{Resource: s.kind.GroupResource().String(), Namespace: namespace, Name: name}, at)
	for _, w := range warnings {
		warning.AddWarning(ctx, "", w)
	}
	return state, err
}
