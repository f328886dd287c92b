//go:build integration

package feed

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// A node with a full disk keeps applying pod changes, and has them after a restart. The checkpoint is the file with its
// replica. k.apply (checkpoint_test.go) saves an update, and k.loaded reads the file as a restarted agent would. The
// replica starts empty at sequence number 1, and 999 updates each rewrite one of ten pods.
func TestTheCheckpointIsWritableOnAFullDisk(t *testing.T) {
	k := newCheckpointer(t)
	dir := filepath.Dir(k.c.path)
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=8m"); err != nil {
		t.Fatalf("mount a tmpfs: %v (this test needs root)", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	if err := k.apply(baseOf(1)); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "big"), make([]byte, 16<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("fill the disk: got %v, want ENOSPC", err)
	}
	value := strings.Repeat("x", 1000)
	for n := uint64(1); n < 1000; n++ {
		if err := k.apply(updateBetween(n, n+1, changed(n+1, "pods", fmt.Sprint(n%10), value))); err != nil {
			t.Fatal(err)
		}
		if n == 500 { // the agent restarts
			k.c.closeFile()
			if _, _, err := k.c.load(emptyReplica()); err != nil {
				t.Fatal(err)
			}
		}
	}
	if r, err := k.loaded(); err != nil || r.at.Seq != 1000 || len(r.state.List("pods", "")) != 10 {
		t.Errorf("loaded at %s: %v; want ten pods at sequence number 1000", r.at, err)
	}
}
