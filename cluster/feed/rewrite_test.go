package feed

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// A checkpoint is the file with a worker node's replica. Applying a base (a full snapshot) rewrites it through a
// temporary file. The helpers are in checkpoint_test.go: baseOf(5, …) is a base at sequence number 5, k.apply saves it,
// and k.loaded reads the file as a restarted agent would. An invalidated file fails to load with errCorrupt.

// Without the directory sync, a power failure could undo the rename and bring back outdated pods.
func TestAFailedDirectorySyncInvalidatesTheCheckpoint(t *testing.T) {
	k := newCheckpointer(t)
	k.c.path = filepath.Join(t.TempDir(), "checkpoint")
	original := syncDir
	t.Cleanup(func() { syncDir = original })
	syncDir = func(string) error { return syscall.EIO }
	if err := k.apply(baseOf(5, baseRecord(3, "pods", "a", "1"))); err != nil {
		t.Fatal(err)
	}
	if _, err := k.loaded(); !errors.Is(err, errCorrupt) {
		t.Errorf("load: %v, want an invalidated checkpoint", err)
	}
}

func TestLoadRemovesAnInterruptedRewrite(t *testing.T) {
	k := newCheckpointer(t)
	k.c.path = filepath.Join(t.TempDir(), "checkpoint")
	defer k.c.closeFile()
	leftover := k.c.path + ".new-123"
	if err := errors.Join(k.apply(baseOf(5)), os.WriteFile(leftover, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := k.loaded(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(leftover); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s is still there: %v", leftover, err)
	}
}
