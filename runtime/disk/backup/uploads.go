package backup

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
)

const discardTimeout = time.Minute

// maintenanceRecords are the blobs that refer to no pack.
var maintenanceRecords = []blob.ID{"kopia.maintenance", inventoryBlob, findingsBlob}

// uploads is a storage that can take back the unindexed packs of a failed operation. The maintenance would keep them
// for five days, so the retries of a backup would use up all the space that it frees in a full repository.
type uploads struct {
	blob.Storage // nil until the repository is open

	mu        sync.Mutex
	unindexed []blob.ID // no index can refer to these
	discarded bool
}

type uploadsKey struct{}

// withUploads returns a context for opening one repository, whose uploads are then tracked.
func withUploads(ctx context.Context) (context.Context, *uploads) {
	u := &uploads{}
	return context.WithValue(ctx, uploadsKey{}, u), u
}

func trackUploads(ctx context.Context, s blob.Storage) blob.Storage {
	u, isTracked := ctx.Value(uploadsKey{}).(*uploads)
	if !isTracked {
		return s
	}
	u.Storage = s
	return u
}

func isPack(id blob.ID) bool {
	return hasPrefix(id, content.PackBlobIDPrefixRegular) || hasPrefix(id, content.PackBlobIDPrefixSpecial)
}

func isSessionMarker(id blob.ID) bool { return hasPrefix(id, content.BlobIDPrefixSession) }

func hasPrefix(id, prefix blob.ID) bool { return strings.HasPrefix(string(id), string(prefix)) }

// PutBlob implements [blob.Storage].
func (u *uploads) PutBlob(ctx context.Context, id blob.ID, data blob.Bytes, o blob.PutOptions) error {
	if err := u.record(id); err != nil {
		return err
	}
	return u.Storage.PutBlob(ctx, id, data, o)
}

func (u *uploads) record(id blob.ID) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	switch {
	case u.discarded:
		return errors.New("the operation has already failed")
	case isPack(id) || isSessionMarker(id):
		u.unindexed = append(u.unindexed, id)
	case !slices.Contains(maintenanceRecords, id): // an index, which can take effect even if its upload reports an error
		u.unindexed = nil
	}
	return nil
}

// discard deletes the packs that no index refers to, and rejects further uploads.
func (u *uploads) discard(ctx context.Context) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.discarded = true
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTimeout)
	defer cancel()
	_ = blob.DeleteMultiple(ctx, u.Storage, u.unindexed, concurrentFiles) // the maintenance deletes what is left
}
