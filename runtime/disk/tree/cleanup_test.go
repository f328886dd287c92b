package tree_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

func TestFindingAndDeletingLargeFiles(t *testing.T) {
	base := t.TempDir()
	for _, name := range []string{"outside", "volume/db", "volume/logs/a.log", "volume/logs/b.log", "volume/logs/index"} {
		file := filepath.Join(base, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, bytes.Repeat([]byte("x"), 64<<10), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(base, filepath.Join(base, "volume/link")); err != nil {
		t.Fatal(err)
	}
	volume, err := tree.Open(filepath.Join(base, "volume"))
	if err != nil {
		t.Fatal(err)
	}
	defer volume.Close()

	largest, omitted, err := volume.Largest(t.Context(), ".", 1)
	if err != nil || omitted != 2 || largest[0].Path != "logs/" || largest[0].Inodes != 4 {
		t.Errorf("got %v and %d more, %v; want logs/ with 4 inodes, and 2 more", largest, omitted, err)
	}
	for _, dir := range []string{"..", "link"} {
		if found, _, err := volume.Largest(t.Context(), dir, 1); err == nil {
			t.Errorf("measured %s, which is outside the volume: %v", dir, found)
		}
	}
	for _, pattern := range []string{"", ".", "missing", "*.log", "../outside", "../out*", "link/outside", "link/out*"} {
		if volume.RemoveMatching(t.Context(), pattern) == nil {
			t.Errorf("removing %q succeeded, want an error", pattern)
		}
	}
	for _, pattern := range []string{"logs/*.log", "link"} {
		if err := volume.RemoveMatching(t.Context(), pattern); err != nil {
			t.Error(err)
		}
	}
	if left, _, err := volume.Largest(t.Context(), "logs", 5); len(left) != 1 || left[0].Path != "logs/index" {
		t.Errorf("got %v, %v; want only logs/index", left, err)
	}
	if err := errors.Join(os.Symlink(base, filepath.Join(base, "volume/logs/link")), volume.RemoveMatching(t.Context(), "*")); err != nil {
		t.Error(err)
	}
	if left, _, err := volume.Largest(t.Context(), ".", 5); len(left) > 0 || err != nil {
		t.Errorf("got %v, %v; want an empty volume", left, err)
	}
	if _, err := os.Stat(filepath.Join(base, "outside")); err != nil {
		t.Error(err)
	}
}
