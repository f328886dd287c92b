package teardown

import (
	"os"
	"path/filepath"
	"testing"
)

// runc's state is in ROOT/NAMESPACE/CONTAINER, by containerd namespace. A name that is not a single directory below the
// root is rejected, because removing it would delete other programs' state.
func TestRuncStateOfOtherNamespacesIsKept(t *testing.T) {
	root := t.TempDir()
	for _, name := range []string{"ours/c1", "theirs/c2"} {
		if err := os.MkdirAll(filepath.Join(root, name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"", ".", "..", "theirs/c2"} {
		if removeRuncState(root, name) == nil {
			t.Errorf("namespace %q: no error", name)
		}
	}
	if err := removeRuncState(root, "ours"); err != nil || exists(filepath.Join(root, "ours")) || !exists(filepath.Join(root, "theirs/c2")) {
		t.Errorf("error %v, ours exists: %v, theirs exists: %v; want only ours removed", err, exists(filepath.Join(root, "ours")), exists(filepath.Join(root, "theirs/c2")))
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
