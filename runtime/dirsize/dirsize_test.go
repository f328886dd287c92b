package dirsize

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// Measure(ctx, root, mountPath, maxEntries) returns the topmost directories that directly contain a non-empty file,
// each as {Path, Bytes, Files} with everything below it. root appears as mountPath, and "/" counts only its own files.

func tree(t *testing.T, files map[string]string) string {
	root := t.TempDir()
	for name, data := range files {
		name = filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(data), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestDataDirectoriesAreFoundWithoutFollowingLinks(t *testing.T) {
	root := tree(t, map[string]string{"pid": "1", "etc/hosts": "", "var/lib/db/version": "15", "var/lib/db/base/1/table": "rows"})
	outside := tree(t, map[string]string{"file": "data"})
	if err := errors.Join(os.Symlink(outside, root+"/dir"), os.Symlink(outside+"/file", root+"/var/file"), unix.Mkfifo(root+"/fifo", 0o600)); err != nil {
		t.Fatal(err)
	}
	got, err := Measure(t.Context(), root, "/", 100)
	if want := []Directory{{"/var/lib/db", 6, 2}, {"/", 1, 1}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v (%v), want %v", got, err, want)
	}
}

func TestTheWalkIsBounded(t *testing.T) {
	got, err := Measure(t.Context(), tree(t, map[string]string{"a": "1", "b": "1", "c": "1"}), "/data", 2)
	if want := []Directory{{"/data", 2, 2}}; !errors.Is(err, ErrIncomplete) || !slices.Equal(got, want) {
		t.Errorf("many files: got %v (%v), want %v and ErrIncomplete", got, err, want)
	}
	got, err = Measure(t.Context(), tree(t, map[string]string{strings.Repeat("d/", maxDepth+1) + "file": "1"}), "/", 100)
	if !errors.Is(err, ErrIncomplete) || len(got) > 0 {
		t.Errorf("a deep tree: got %v (%v), want only ErrIncomplete", got, err)
	}
}
