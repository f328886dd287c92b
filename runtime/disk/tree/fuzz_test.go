package tree_test

import (
	"io"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// No entry from another node or from a backup reads or changes a file outside the tree.
// Populate creates the links "to-dir" and "to-file", which point outside. sameAs is the target of a hard link. Confined
// fails the test if anything outside changes, such as ../outside/secret, which contains treetest.Secret.
func FuzzEntries(f *testing.F) {
	for _, path := range []string{"new", "dir/new", ".", "..", "../new", "to-dir/new", "to-dir/secret", "to-dir/.", "to-file", "dir/../../outside/secret"} {
		f.Add(path, uint32(unix.S_IFREG|0o644), "", "", "")
		f.Add(path, uint32(unix.S_IFDIR), "", "", "user.note")
		f.Add("new", uint32(unix.S_IFREG|0o777), "", path, "")
	}
	f.Add("new", uint32(unix.S_IFLNK|0o777), "../outside/secret", "", "user.note")
	f.Add("new", uint32(unix.S_IFIFO|0o600), "", "", "")
	f.Fuzz(func(t *testing.T, path string, mode uint32, target, sameAs, attr string) {
		dir := treetest.Confined(t)
		treetest.Populate(t, dir)
		root, err := tree.Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer root.Close()
		e := tree.Entry{Path: path, Mode: mode, Target: target, SameAs: sameAs, UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}
		if attr != "" {
			e.Attrs = map[string]string{attr: "value"}
		}
		// Any operation may fail. Confined checks their effects.
		_ = root.Make(e)
		if file, err := root.File(path, os.O_RDWR); err == nil {
			if content, _ := io.ReadAll(file); string(content) == treetest.Secret {
				t.Errorf("%q opens a file outside the tree", path)
			}
			_, _ = tree.WriteSparse(file, []byte("written"), 0), file.Close()
		}
		_, _ = root.Finish(e), root.Remove(path)
		if _, err := os.Stat(dir); err != nil {
			t.Errorf("the root was removed: %v", err)
		}
	})
}
