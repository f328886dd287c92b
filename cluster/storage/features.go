package storage

import (
	"context"

	"github.com/google/uuid"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/cluster/features"
)

// EnableFeature records in the cluster state that f is in use (see [features.Enable]). It retries on conflicts.
func (s *Store) EnableFeature(ctx context.Context, f features.Feature) error {
	if features.IsEnabled(s.hub, f) {
		return nil
	}
	const maxAttempts = 5
	for attempt := 1; ; attempt++ {
		state, err := s.State(ctx)
		if err != nil {
			return err
		}
		changes, err := features.Enable(state, f)
		if len(changes) == 0 {
			return err // nil if f is already enabled
		}
		_, err = s.send(ctx, uuid.NewString(), "update", changes[0]) // Enable returns at most one change
		if !apierrors.IsConflict(err) || attempt == maxAttempts {
			return err
		}
	}
}
