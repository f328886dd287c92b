//go:build linux

package localfiles

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/internal/volumetar"
)

func archiveOf(t *testing.T, entries ...volumetar.Entry) *bytes.Buffer {
	var b bytes.Buffer
	w := volumetar.NewWriter(&b, &volumetar.Warnings{})
	for _, e := range entries {
		must.Succeed(t, w.Add(e))
	}
	must.Succeed(t, w.Close())
	return &b
}

// Each archive starts with a symbolic link out of the destination, which later entries must not be able to use.
func TestFailedExtractionLeavesNothing(t *testing.T) {
	base := t.TempDir()
	link := volumetar.Entry{Path: "link", Type: volumetar.Symlink, Target: base}
	truncated := archiveOf(t, link)
	// Remove the two zero blocks that end a tar archive.
	truncated.Truncate(truncated.Len() - 1024)
	for want, archive := range map[string]*bytes.Buffer{
		"not in a directory of the archive": archiveOf(t, link, volumetar.Entry{Path: "link/a", Type: volumetar.FIFO}),
		"collides":                          archiveOf(t, link, volumetar.Entry{Path: "link", Type: volumetar.Directory}),
		"not an earlier file":               archiveOf(t, link, volumetar.Entry{Path: "hard", Type: volumetar.HardLink, Target: "link"}),
		"truncated":                         truncated,
	} {
		err := Extract(t.Context(), filepath.Join(base, "dest"), archive, func(int) {}, &volumetar.Warnings{})
		if left, _ := os.ReadDir(base); err == nil || !strings.Contains(err.Error(), want) || len(left) > 0 {
			t.Errorf("got %v, want %q; left: %v", err, want, left)
		}
	}
}

// Only root can set the owner. Other users get a warning, and the setuid bit is dropped. The read-only directory must
// not prevent the extraction of its content.
func TestOwnersAreKeptOrReported(t *testing.T) {
	dest := t.TempDir()
	t.Cleanup(func() { must.Succeed(t, os.Chmod(filepath.Join(dest, "dir"), 0o700)) })
	var warnings volumetar.Warnings
	archive := archiveOf(t, volumetar.Entry{Path: "dir", Type: volumetar.Directory, Mode: 0o555}, volumetar.Entry{Path: "dir/pipe", Type: volumetar.FIFO, Mode: 0o4640, UID: 54321})
	must.Succeed(t, Extract(t.Context(), dest, archive, func(int) {}, &warnings))
	info, err := os.Lstat(filepath.Join(dest, "dir/pipe"))
	must.Succeed(t, err)
	kept, reported := statOf(info).uid == 54321, strings.Contains(strings.Join(warnings.Lines(), ""), "owners were not kept")
	if kept == reported || kept != (info.Mode()&os.ModeSetuid != 0) || info.Mode().Perm() != 0o640 {
		t.Errorf("owner %d, mode %v, warnings %q", statOf(info).uid, info.Mode(), warnings.Lines())
	}
}

func TestChangedSourceFails(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	must.Succeed(t, os.WriteFile(file, nil, 0o600))
	d, err := Scan(t.Context(), dir, &volumetar.Warnings{})
	must.Succeed(t, err, os.WriteFile(file+".new", []byte("new"), 0o600), os.Rename(file+".new", file))
	if err := d.Write(&bytes.Buffer{}); err == nil || !strings.Contains(err.Error(), "changed during the import") {
		t.Errorf("got %v, want an error that the file has changed", err)
	}
}
