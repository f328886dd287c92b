package service

import (
	"context"
	"path"
	"strings"

	"github.com/troupe-sh/troupe/messages/volumedata"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// maxMeasuredEntries bounds the response to MeasureDiskFiles.
const maxMeasuredEntries = 100

// Files implements [volumedata.DiskFilesServer]. It measures and deletes the files of a volume.
type Files struct {
	volumedata.UnimplementedDiskFilesServer
	Store *disk.Store
}

// MeasureDiskFiles implements [volumedata.DiskFilesServer].
func (f Files) MeasureDiskFiles(ctx context.Context, m *volumedata.DiskPath) (*volumedata.FileUsageList, error) {
	list := &volumedata.FileUsageList{}
	err := f.withTree(ctx, m.Id, func(ctx context.Context, t *tree.Tree) error {
		largest, omitted, err := t.Largest(ctx, relativePath(m), maxMeasuredEntries)
		for _, usage := range largest {
			list.Entries = append(list.Entries, &volumedata.FileUsage{Path: []byte(usage.Path), Bytes: usage.Bytes, Inodes: usage.Inodes})
		}
		list.Omitted = omitted
		return err
	})
	return list, err
}

// RemoveDiskFiles implements [volumedata.DiskFilesServer].
func (f Files) RemoveDiskFiles(ctx context.Context, m *volumedata.DiskPath) (*volumedata.FilesRemoved, error) {
	return &volumedata.FilesRemoved{}, f.withTree(ctx, m.Id, func(ctx context.Context, t *tree.Tree) error {
		if err := t.RemoveMatching(ctx, relativePath(m)); err != nil {
			return err
		}
		return t.Sync() // a thin image discards the blocks once the deletion is committed
	})
}

func relativePath(m *volumedata.DiskPath) string {
	return path.Clean(strings.TrimLeft(string(m.Path), "/"))
}

func (f Files) withTree(ctx context.Context, id string, use func(context.Context, *tree.Tree) error) error {
	return archiveStatus(f.Store.ViewInTurn(ctx, id, func(ctx context.Context, dir string) error {
		t, err := tree.Open(dir)
		if err != nil {
			return err
		}
		defer t.Close()
		return use(ctx, t)
	}))
}
