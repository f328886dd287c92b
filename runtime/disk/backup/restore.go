package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/snapshot"

	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// restore extracts a backup into a directory that is empty or holds a partial restore of the same backup.
func restore(ctx context.Context, r repo.Repository, o order.Order, all []*snapshot.Manifest) (order.Report, error) {
	i := slices.IndexFunc(all, func(m *snapshot.Manifest) bool { return backupOf(m).ID == o.Backup })
	if i < 0 {
		return order.Report{}, fmt.Errorf("backup %q not found: run \"troupe volume backups\" to list the backups", o.Backup)
	}
	items, err := readListing(ctx, r, all[i].RootEntry)
	if err == nil {
		setMeter(ctx, order.Position{Total: all[i].Stats.TotalFileSize})
		err = restoreFiles(ctx, r, o, items)
	}
	if err != nil {
		return order.Report{}, fmt.Errorf("restore backup %s: %w", o.Backup, err)
	}
	b := backupOf(all[i])
	return order.Report{Backups: []order.Backup{b}, Sent: b.Bytes}, nil
}

// restoreFiles creates the items, writes their content, and then sets their metadata, children first.
func restoreFiles(ctx context.Context, r repo.Repository, o order.Order, items []packedItem) error {
	t, err := o.OpenFiles()
	if err != nil {
		return err
	}
	defer t.Close()
	for _, it := range items {
		if err := t.Make(it.entry.Unpack()); err != nil {
			return err
		}
	}
	if err := forEachFile(ctx, items, func(ctx context.Context, it *item) error {
		f, err := t.File(it.Entry.Path, os.O_WRONLY)
		if err != nil {
			return err
		}
		err = it.read(ctx, r, func(data []byte, offset int64) error { return tree.WriteSparse(f, data, offset) })
		return errors.Join(err, f.Truncate(it.Entry.Size), f.Close())
	}); err != nil {
		return err
	}
	for _, it := range slices.Backward(items) {
		if err := t.Finish(it.entry.Unpack()); err != nil {
			return err
		}
	}
	return t.Sync()
}
