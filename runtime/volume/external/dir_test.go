package external

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

// A data directory that was moved keeps its kubelet directory. A copy does not take that from its original.
func TestTheKubeletDirectoryFollowsAMove(t *testing.T) {
	kubelet, original, copied := t.TempDir(), t.TempDir(), t.TempDir()
	must.Succeed(t,
		os.Symlink(original, filepath.Join(kubelet, OwnerLink)),
		os.Symlink(kubelet, filepath.Join(original, kubeletLink)),
		os.Symlink(kubelet, filepath.Join(copied, kubeletLink)))
	expect := func(state, dataDir, want string) {
		t.Helper()
		if got := DirOf(dataDir); got != want {
			t.Errorf("%s: got %q, want %q", state, got, want)
		}
	}
	expect("the owner", original, kubelet)
	expect("a copy", copied, "")
	must.Succeed(t, os.RemoveAll(original))
	expect("moved", copied, kubelet)
	expect("another agent", t.TempDir(), "")
	must.Succeed(t, os.Symlink(copied, original))
	expect("moved, with a link at the old path", copied, kubelet)
}
