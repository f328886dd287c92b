//go:build integration

package tree_test

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// A pod can replace a file or directory with a symbolic link during a copy, which must then continue. With
// fs.protected_symlinks, Linux has a different error for another user's link in a sticky directory.
func TestAFileThatBecameALinkHasVanished(t *testing.T) {
	dir := t.TempDir()
	root, err := tree.Open(dir)
	if err := errors.Join(err, unix.Chmod(dir, 0o1777), os.Symlink(".", dir+"/link"), os.Lchown(dir+"/link", 1000, 1000)); err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	if _, err := root.File("link", os.O_RDONLY); !tree.Vanished(err) {
		t.Errorf("File: got %v, want a vanished file", err)
	}
	if err := root.Remove("link/child"); err != nil {
		t.Errorf("Remove below the link: %v", err)
	}
}
