package treetest

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// Secret is the content of the file outside/secret, next to a [Confined] directory.
const Secret = "content from outside the destination"

// Confined returns an empty directory. When the test ends, it fails if anything next to
// that directory was created, removed, modified or hard-linked.
func Confined(t testing.TB) string {
	t.Helper()
	parent := MemoryDir(t)
	dir, outside := filepath.Join(parent, "destination"), filepath.Join(parent, "outside")
	secret := filepath.Join(outside, "secret")
	if err := errors.Join(os.Mkdir(dir, 0o755), os.Mkdir(outside, 0o755), os.WriteFile(secret, []byte(Secret), 0o600)); err != nil {
		t.Fatal(err)
	}
	before := Describe(t, outside)
	t.Cleanup(func() {
		if after := Describe(t, outside); after != before {
			t.Errorf("files outside the destination changed from\n%sto\n%s", before, after)
		}
		if entries, err := os.ReadDir(parent); err != nil || len(entries) != 2 {
			t.Errorf("the destination's parent contains %v: %v", entries, err)
		}
		var st unix.Stat_t
		if err := unix.Stat(secret, &st); err != nil || st.Nlink != 1 {
			t.Errorf("a file outside the destination has %d links: %v", st.Nlink, err)
		}
	})
	return dir
}

// Populate creates the entries that fuzz seeds refer to in a [Confined] directory: "file",
// "dir", and the symbolic links "to-dir" and "to-file", which point outside.
func Populate(t testing.TB, dir string) {
	t.Helper()
	if err := errors.Join(
		os.WriteFile(filepath.Join(dir, "file"), []byte("content"), 0o644),
		os.Mkdir(filepath.Join(dir, "dir"), 0o755),
		os.Symlink("../outside", filepath.Join(dir, "to-dir")),
		os.Symlink("../outside/secret", filepath.Join(dir, "to-file")),
	); err != nil {
		t.Fatal(err)
	}
}

// MemoryDir returns a temporary directory, on tmpfs if possible, so that syncing its file
// system does not wait for other tests. It is removed whatever the modes of its content are.
func MemoryDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "treetest")
	if err != nil {
		dir = t.TempDir()
	}
	t.Cleanup(func() {
		_ = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
			if err == nil && e.IsDir() {
				_ = os.Chmod(path, 0o700) // RemoveAll reports the consequence of a failure
			}
			return nil
		})
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// CheckAllocation fails the test if decode allocates memory according to a length that input
// merely claims. The fixed allowance covers encoding/gob, which preallocates up to tens of MiB.
func CheckAllocation(t testing.TB, input []byte, decode func()) {
	t.Helper()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	decode()
	runtime.ReadMemStats(&after)
	const fixedAllowance, perInputByte = 128 << 20, 16 << 10
	limit := uint64(fixedAllowance + len(input)*perInputByte)
	if got := after.TotalAlloc - before.TotalAlloc; got > limit {
		t.Errorf("allocated %d bytes for an input of %d bytes, want at most %d", got, len(input), limit)
	}
}
