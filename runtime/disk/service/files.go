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
	err := f.Store.ViewInTurn(ctx, m.Id, withTree(func(ctx context.Context, t *tree.Tree) error {
		largest, omitted, err := t.Largest(ctx, relativePath(m), maxMeasuredEntries)
		for _, usage := range largest {
			list.Entries = append(list.Entries, &volumedata.FileUsage{Path: []byte(usage.Path), Bytes: usage.Bytes, Inodes: usage.Inodes})
		}
		list.Omitted = omitted
		return err
	}))
	return list, archiveStatus(err)
}

// RemoveDiskFiles implements [volumedata.DiskFilesServer].
func (f Files) RemoveDiskFiles(ctx context.Context, m *volumedata.DiskPath) (*volumedata.FilesRemoved, error) {
	err := f.Store.Modify(ctx, m.Id, withTree(func(ctx context.Context, t *tree.Tree) error {
		return t.RemoveMatching(ctx, relativePath(m))
	}))
	return &volumedata.FilesRemoved{}, archiveStatus(err)
}

func relativePath(m *volumedata.DiskPath) string {
	return path.Clean(strings.TrimLeft(string(m.Path), "/"))
}

// withTree returns a function that opens a disk's directory for use.
func withTree(use func(context.Context, *tree.Tree) error) func(context.Context, string) error {
	return func(ctx context.Context, dir string) error {
		t, err := tree.Open(dir)
		if err != nil {
			return err
		}
		defer t.Close()
		return use(ctx, t)
	}
}
