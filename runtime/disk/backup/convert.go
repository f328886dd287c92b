package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/format"

	"github.com/troupe-sh/troupe/internal/backupkey"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
)

// Kopia's password encrypts only two small blobs. The format blob holds the keys of the data, and the blob configuration
// the settings for object locks, which only a writer needs.

// convert changes a repository's password from the key of its location to the derived one, and reports the new format
// blob. It reports none if the key is not the password.
func convert(ctx context.Context, o order.Order) (order.Report, error) {
	direct, err := storageOf(ctx, o)
	if err != nil {
		return order.Report{}, err
	}
	s := &overlay{Storage: direct, blobs: map[blob.ID][]byte{}}
	for _, id := range []blob.ID{format.KopiaRepositoryBlobID, format.KopiaBlobCfgBlobID} {
		var data buffer
		if err := direct.GetBlob(ctx, id, 0, -1, &data); err != nil && !errors.Is(err, blob.ErrBlobNotFound) {
			return order.Report{}, fmt.Errorf("read %s: %w", id, err)
		}
		s.blobs[id] = data.Bytes()
	}
	decrypt := func() (*format.Manager, error) {
		return format.NewManager(ctx, s, "", format.DefaultRepositoryBlobCacheDuration, o.Key, time.Now)
	}
	changed := []blob.ID{format.KopiaBlobCfgBlobID, format.KopiaRepositoryBlobID} // the format blob completes the change
	m, err := decrypt()
	if errors.Is(err, format.ErrInvalidPassword) || errors.Is(err, blob.ErrBlobNotFound) {
		return order.Report{}, nil
	}
	if err != nil { // an interrupted conversion has already changed the blob configuration
		s.blobs[format.KopiaBlobCfgBlobID], changed = nil, changed[1:]
		if m, err = decrypt(); err != nil {
			return order.Report{}, err
		}
	}
	if err := m.ChangePassword(ctx, backupkey.Derive(o.Key, o.Repository)); err != nil {
		return order.Report{}, err
	}
	if o.ReadOnly {
		changed = nil
	}
	for _, id := range changed {
		if err := direct.PutBlob(ctx, id, payload(s.blobs[id]), blob.PutOptions{}); err != nil {
			return order.Report{}, err
		}
	}
	return order.Report{Format: s.blobs[format.KopiaRepositoryBlobID]}, nil
}

// forReading returns s for an operation that writes nothing. That works at any point of a conversion, and with the
// format blob of one that was not stored.
func forReading(s blob.Storage, formatBlob []byte) blob.Storage {
	blobs := map[blob.ID][]byte{format.KopiaBlobCfgBlobID: nil}
	if len(formatBlob) > 0 {
		blobs[format.KopiaRepositoryBlobID] = formatBlob
	}
	return &overlay{s, blobs}
}

// overlay is a storage that has some blobs in memory instead. An empty one is missing.
type overlay struct {
	blob.Storage
	blobs map[blob.ID][]byte
}

// overlayType names an overlay in the temporary configuration file by which Kopia reopens a storage.
const overlayType = "troupe-overlay"

type overlayOptions struct {
	Storage blob.ConnectionInfo
	Blobs   map[blob.ID][]byte
}

func init() {
	blob.AddSupportedStorage(overlayType, overlayOptions{}, func(ctx context.Context, o *overlayOptions, create bool) (blob.Storage, error) {
		s, err := blob.NewStorage(ctx, o.Storage, create)
		return &overlay{s, o.Blobs}, err
	})
}

// ConnectionInfo implements [blob.Storage].
func (s *overlay) ConnectionInfo() blob.ConnectionInfo {
	return blob.ConnectionInfo{Type: overlayType, Config: &overlayOptions{s.Storage.ConnectionInfo(), s.blobs}}
}

// GetBlob implements [blob.Storage]. Kopia reads the blobs of an overlay whole.
func (s *overlay) GetBlob(ctx context.Context, id blob.ID, offset, length int64, out blob.OutputBuffer) error {
	data, isInMemory := s.blobs[id]
	if !isInMemory {
		return s.Storage.GetBlob(ctx, id, offset, length, out)
	}
	if len(data) == 0 {
		return blob.ErrBlobNotFound
	}
	out.Reset()
	_, err := out.Write(data)
	return err
}

// PutBlob implements [blob.Storage].
func (s *overlay) PutBlob(ctx context.Context, id blob.ID, data blob.Bytes, o blob.PutOptions) error {
	if _, isInMemory := s.blobs[id]; !isInMemory {
		return s.Storage.PutBlob(ctx, id, data, o)
	}
	var content buffer
	_, err := data.WriteTo(&content)
	s.blobs[id] = content.Bytes()
	return err
}
