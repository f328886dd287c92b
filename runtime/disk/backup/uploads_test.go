package backup

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"

	"github.com/kopia/kopia/repo/blob"
)

// lossyStorage stores every blob, but reports an error.
type lossyStorage struct {
	blob.Storage
	mu    sync.Mutex
	blobs []blob.ID
}

func (s *lossyStorage) PutBlob(_ context.Context, id blob.ID, _ blob.Bytes, _ blob.PutOptions) error {
	s.blobs = append(s.blobs, id)
	return errors.New("the response was lost")
}

func (s *lossyStorage) DeleteBlob(_ context.Context, id blob.ID) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.blobs = slices.DeleteFunc(s.blobs, func(stored blob.ID) bool { return stored == id })
	return nil
}

func TestDiscardKeepsWhatAnIndexMayReferTo(t *testing.T) {
	ctx, uploads := withUploads(t.Context())
	stored := &lossyStorage{}
	tracked := trackUploads(ctx, stored)
	put := func(ids ...blob.ID) {
		for _, id := range ids {
			_ = tracked.PutBlob(ctx, id, payload("data"), blob.PutOptions{})
		}
	}
	put("p1", "q1", "xn0_1", "s2", "p2", "q2", "kopia.maintenance")
	uploads.discard(ctx)
	put("xn0_2")
	if want := []blob.ID{"p1", "q1", "xn0_1", "kopia.maintenance"}; !slices.Equal(stored.blobs, want) {
		t.Errorf("the blobs are %v, want %v", stored.blobs, want)
	}
}
