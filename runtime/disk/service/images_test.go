//go:build integration

package service

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk"
)

// oneImage is a catalog with one image, whose content is its name.
type oneImage string

func (i oneImage) Used() ([]imagecatalog.Entry, error) {
	return []imagecatalog.Entry{{Name: string(i)}}, nil
}

func (i oneImage) Export(_ context.Context, entries []imagecatalog.Entry, dir string, _ func(int64) error) ([]imagecatalog.Entry, error) {
	return entries, os.WriteFile(filepath.Join(dir, "image"), []byte(i), 0o600)
}

func (oneImage) Import(_ context.Context, files fs.FS) ([]string, error) {
	name, err := fs.ReadFile(files, "image")
	return []string{string(name)}, err
}

func TestScheduleKeepsRequestedStateBackupAndItsImages(t *testing.T) {
	t.Parallel()
	l := newLocation(t, "node:"+t.TempDir())
	l.config.Store = disk.Open(t.TempDir(), "", l.config.Log)
	states, images := l.repositoryAt(persistent.StatePath), l.repositoryAt(persistent.ImagesPath)
	backUp := func(image oneImage, m *messages.BackUpState) {
		l.config.Images, m.To, m.ImagesTo = image, states, images
		if done, err := l.BackUpState(t.Context(), m); err != nil || done.ImagesError != "" {
			t.Fatalf("back up with %s: %v, %v", image, done, err)
		}
	}
	backUp("web:1", &messages.BackUpState{Keep: 1})
	backUp("web:1", &messages.BackUpState{ClusterBackup: &messages.ClusterBackup{Keep: 1}})
	backUp("web:2", &messages.BackUpState{Keep: 1})
	backUp("web:3", &messages.BackUpState{Keep: 1})

	kept, err := l.ListBackups(t.Context(), states)
	must.Succeed(t, err)
	var got []string
	for _, b := range kept.Backups {
		restored, err := l.RestoreImages(t.Context(), &messages.RestoreImages{From: images, Node: "node", Backup: b.Images})
		must.Succeed(t, err)
		got = append(got, restored.Names...)
	}
	if want := []string{"web:1", "web:3"}; !slices.Equal(got, want) {
		t.Errorf("the kept state backups restore the images %v, want %v", got, want)
	}
}
