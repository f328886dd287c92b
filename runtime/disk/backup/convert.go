package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/format"
	"github.com/kopia/kopia/snapshot"

	"github.com/troupe-sh/troupe/internal/backupkey"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
)

// Kopia's password encrypts only two small blobs. The format blob holds the keys of the data, and the blob configuration
// the settings for object locks, which only a writer needs.

// oldFormatBlob holds the format blob of a repository that got new keys. Had the listing been incomplete that showed it
// as unused, its backups would need the old ones. Kopia ignores it.
const oldFormatBlob = "troupe.old-format"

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
	changed, err := changePassword(ctx, s, o)
	if err != nil || len(changed) == 0 {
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

// changePassword re-encrypts the blobs of s, and returns those to store. The format blob is last, and completes the change.
func changePassword(ctx context.Context, s *overlay, o order.Order) (changed []blob.ID, err error) {
	changed = []blob.ID{format.KopiaBlobCfgBlobID, format.KopiaRepositoryBlobID}
	decrypt := func() (*format.Manager, error) {
		return format.NewManager(ctx, s, "", format.DefaultRepositoryBlobCacheDuration, o.Key, time.Now)
	}
	m, decryptErr := decrypt()
	if errors.Is(decryptErr, format.ErrInvalidPassword) || errors.Is(decryptErr, blob.ErrBlobNotFound) {
		return nil, nil
	}
	password := backupkey.Derive(o.Key, o.Repository)
	unused, err := isUnused(ctx, s)
	if err != nil {
		return nil, err
	}
	if unused { // nothing shows whose keys these are, so it gets new ones
		s.blobs[oldFormatBlob] = s.blobs[format.KopiaRepositoryBlobID]
		s.blobs[format.KopiaBlobCfgBlobID], s.blobs[format.KopiaRepositoryBlobID] = nil, nil
		return slices.Insert(changed, 0, oldFormatBlob), repo.Initialize(ctx, s, newRepositoryOptions(), password)
	}
	if err := checkOrigin(ctx, o, s.blobs[format.KopiaRepositoryBlobID]); err != nil {
		return nil, err
	}
	if decryptErr != nil { // an interrupted conversion has already changed the blob configuration
		s.blobs[format.KopiaBlobCfgBlobID], changed = nil, changed[1:]
		if m, err = decrypt(); err != nil {
			return nil, err
		}
	}
	return changed, m.ChangePassword(ctx, password)
}

// isUnused reports whether a repository has only been initialized, as by a first backup that failed. It distrusts a
// listing that omits the format blob, and asks by name for what a used repository has.
func isUnused(ctx context.Context, r blob.Reader) (bool, error) {
	for _, id := range maintenanceRecords {
		if _, err := r.GetMetadata(ctx, id); !errors.Is(err, blob.ErrBlobNotFound) {
			return false, err
		}
	}
	all, err := blob.ListAllBlobs(ctx, r, "")
	ids := blob.IDsFromMetadata(all)
	hasData := slices.ContainsFunc(ids, func(id blob.ID) bool { return isPack(id) || hasPrefix(id, indexPrefix) })
	return !hasData && slices.Contains(ids, format.KopiaRepositoryBlobID), err
}

// checkOrigin fails unless the keys in formatBlob decrypt a backup that was made for the path of o. A node can write to
// its PVC's repository. If it copied the format blob of the cluster state there, a conversion would give it those keys.
func checkOrigin(ctx context.Context, o order.Order, formatBlob []byte) error {
	o.Verb, o.Format = order.List, formatBlob
	r, err := openRepository(ctx, o)
	if err != nil {
		return fmt.Errorf("open the repository: %w", err)
	}
	defer func() { _ = r.Close(ctx) }() // it was only read
	all, err := snapshots(ctx, r)
	switch {
	case err != nil:
		return fmt.Errorf("list the backups: %w", err)
	case len(all) == 0:
		return fmt.Errorf("%s in the repository holds no complete backup: finish copying it, or move it away", o.Repository)
	case slices.ContainsFunc(all, func(m *snapshot.Manifest) bool { return m.Source.Path == "/"+o.Repository }):
		return nil
	}
	return fmt.Errorf("%s in the repository holds the backups of %q: move it to that name", o.Repository, strings.TrimPrefix(all[0].Source.Path, "/"))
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
