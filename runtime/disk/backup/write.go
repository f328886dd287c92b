package backup

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/kopia/kopia/fs"
	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/snapshot"

	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// backUp creates a backup. The backup is listed, and takes the place of an older one, only after it has been read back.
func backUp(ctx context.Context, r repo.Repository, o order.Order, older []*snapshot.Manifest, askAgent func(order.Report) error) (order.Report, error) {
	t, err := o.OpenFiles()
	if err != nil {
		return order.Report{}, err
	}
	defer t.Close()
	expirable, err := expirableBy(ctx, t, o, older)
	if err != nil {
		return order.Report{}, err
	}
	if err := expireSurplus(ctx, r, o, expirable); err != nil {
		return order.Report{}, err
	}
	c := &capture{tree: t, scratch: o.Scratch, askAgent: askAgent}
	// Start from the latest backup's files, to skip the unchanged ones.
	if n := len(older); n > 0 && older[n-1].Tags[diskTag] == o.Disk { // a tree.Stamp detects changes only within one disk
		c.items, _ = readListing(ctx, r, older[n-1].RootEntry) // after an error, all files are read
	}
	var manifest *snapshot.Manifest
	var sent atomic.Int64
	session := repo.WriteSessionOptions{Purpose: "backup", OnUpload: func(n int64) { sent.Add(n) }}
	if err := repo.WriteSession(ctx, r, session, func(ctx context.Context, w repo.RepositoryWriter) (err error) {
		c.writer = w
		if manifest, err = uploadSnapshot(ctx, c, o); err != nil {
			return err
		}
		if n := len(older); n > 0 && sequence(manifest) <= sequence(older[n-1]) { // the clock was set back
			manifest.Tags[sequenceTag] = strconv.FormatInt(sequence(older[n-1])+1, 10)
		}
		if _, err := snapshot.SaveSnapshot(ctx, w, manifest); err != nil {
			return err
		}
		return expire(ctx, w, o, expirable)
	}); err != nil {
		return order.Report{}, err
	}
	return order.Report{Backups: []order.Backup{backupOf(manifest)}, Sent: sent.Load()}, nil
}

// expirableBy returns the older backups that a backup of t can replace. A host's directory may be empty only because its
// disk is not mounted, so its backups with files and those without are counted separately.
func expirableBy(ctx context.Context, t *tree.Tree, o order.Order, older []*snapshot.Manifest) ([]*snapshot.Manifest, error) {
	if o.HostFiles == nil {
		return older, nil
	}
	found := errors.New("a file was found")
	err := t.Walk(ctx, o.Scratch, func(e tree.Entry) error {
		if e.HasContent() {
			return found
		}
		return nil
	})
	hasFiles := errors.Is(err, found)
	if err != nil && !hasFiles {
		return nil, err
	}
	return slices.DeleteFunc(slices.Clone(older), func(m *snapshot.Manifest) bool {
		hadFiles := m.Stats.TotalFileCount > 0
		return hadFiles != hasFiles
	}), nil
}

// expireSurplus deletes the scheduled backups beyond o.Keep before a new one is written. A repository that is too full
// for another backup thus recovers when a user lowers that number.
func expireSurplus(ctx context.Context, r repo.Repository, o order.Order, older []*snapshot.Manifest) error {
	if !o.Scheduled || o.Keep == 0 || len(older) <= o.Keep {
		return nil
	}
	o.Keep++ // expire counts the new backup
	return repo.WriteSession(ctx, r, repo.WriteSessionOptions{Purpose: "expire"}, func(ctx context.Context, w repo.RepositoryWriter) error {
		return expire(ctx, w, o, slices.Clone(older))
	})
}

// uploadSnapshot uploads the volume's files, reads them back, and returns the manifest for the caller to save.
func uploadSnapshot(ctx context.Context, c *capture, o order.Order) (*snapshot.Manifest, error) {
	if err := c.run(ctx); err != nil {
		return nil, err
	}
	root, err := writeRoot(ctx, c.writer, c.items)
	if err != nil {
		return nil, err
	}
	if err := c.writer.Flush(ctx); err != nil {
		return nil, err
	}
	if err := readBack(ctx, c, root, o); err != nil {
		if cause := checkWatermark(ctx, c.writer.(repo.DirectRepositoryWriter)); cause != nil {
			return nil, fmt.Errorf("the backup cannot be read back (%w): %w", err, cause)
		}
		return nil, fmt.Errorf("the backup cannot be read back, so the repository may be damaged: back up to another repository: %w", err)
	}
	m := &snapshot.Manifest{
		Source: snapshot.SourceInfo{Host: snapshotOwner, UserName: snapshotOwner, Path: "/" + o.Claim}, RootEntry: root,
		StartTime: fs.UTCTimestampFromTime(c.pausedAt), EndTime: fs.UTCTimestampFromTime(time.Now()),
		Tags: map[string]string{
			volumeTag: o.Volume, diskTag: o.Disk, sizeTag: strconv.FormatInt(o.Size, 10), scheduledTag: strconv.FormatBool(o.Scheduled),
			thinTag: strconv.FormatBool(o.Thin), unlimitedTag: strconv.FormatBool(o.Unlimited),
		},
	}
	if o.ClusterBackup != nil {
		m.Tags[clusterTag] = "true"
	}
	if o.Images != "" {
		m.Tags[imagesTag] = o.Images
	}
	for _, it := range c.items {
		if it.entry.HasContent() {
			m.Stats.TotalFileSize += it.entry.Unpack().Size
			m.Stats.TotalFileCount++
		}
	}
	return m, nil
}

// A scheduled backup reads back one in sampleOneIn unchanged files.
const sampleOneIn = 16

// readBack verifies that the listing and the files can be read from the repository.
func readBack(ctx context.Context, c *capture, root *snapshot.DirEntry, o order.Order) error {
	if _, err := readListing(ctx, c.writer, root); err != nil {
		return err
	}
	setMeter(ctx, order.Position{Total: c.position().Total, Verifying: true})
	return forEachFile(ctx, c.items, func(ctx context.Context, it *item) error {
		if o.Scheduled && !it.fresh && rand.N(sampleOneIn) != 0 {
			return nil
		}
		return it.read(ctx, c.writer, func([]byte, int64) error { return nil })
	})
}

// expire deletes the oldest backups so that o.Keep remain, including the new one. A scheduled backup deletes only
// scheduled backups of the same volume, so a re-created, empty PVC does not expire its predecessor's backups.
// Likewise, a part of a cluster backup deletes only its own kind.
func expire(ctx context.Context, w repo.RepositoryWriter, o order.Order, older []*snapshot.Manifest) error {
	keep := o.Keep
	if o.ClusterBackup != nil {
		keep = int(o.ClusterBackup.Keep)
	}
	older = slices.DeleteFunc(older, func(m *snapshot.Manifest) bool {
		if o.ClusterBackup != nil {
			return m.Tags[clusterTag] != "true" || m.Tags[volumeTag] != o.Volume
		}
		return o.Scheduled && (!backupOf(m).Scheduled || m.Tags[volumeTag] != o.Volume)
	})
	for ; keep > 0 && len(older) >= keep; older = older[1:] {
		if slices.Contains(o.Referenced, backupOf(older[0]).ID) {
			continue
		}
		if err := w.DeleteManifest(ctx, older[0].ID); err != nil {
			return err
		}
	}
	return nil
}
