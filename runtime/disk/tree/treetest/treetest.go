// Package treetest makes random changes to directories and compares directories, for
// tests. It is independent of package tree.
package treetest

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// Stir attempts that many random changes in dir, and ignores failures. It uses few names, so files are often
// replaced by files of another type.
func Stir(r *rand.Rand, dir string, changes int) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return
	}
	defer root.Close()
	name := func() (path string) {
		for range 1 + r.IntN(2) {
			path = filepath.Join(path, []string{"a", "b", "c d\n", "\xff\xfe", "\xfd\xfe"}[r.IntN(5)])
		}
		return path
	}
	for range changes {
		at := name()
		switch r.IntN(14) {
		case 0:
			_ = root.RemoveAll(at)
		case 1, 2:
			_ = root.Mkdir(at, 0o750)
		case 3:
			_ = root.Rename(at, name())
		case 4, 5:
			if is, err := root.Lstat(at); err == nil && is.Mode().IsRegular() {
				_ = root.Link(at, name())
			}
		case 6:
			_ = root.Symlink(name(), at)
		case 7:
			_ = root.Lchown(at, r.IntN(3), r.IntN(3))
			_ = root.Chmod(at, fs.FileMode(r.IntN(0o777))|fs.ModeSetgid)
		case 8:
			_ = unix.Mkfifo(filepath.Join(dir, at), 0o640)
		default:
			if f, err := root.OpenFile(at, os.O_CREATE|os.O_WRONLY|unix.O_NONBLOCK, 0o644); err == nil {
				scribble(r, f)
				_ = f.Close()
			}
		}
	}
}

// scribble makes one random change to the size, content or extended attributes of f.
func scribble(r *rand.Rand, f *os.File) {
	data := make([]byte, r.IntN(150_000))
	at := r.Int64N(300_000)
	switch r.IntN(7) {
	case 0:
		_ = f.Truncate(at)
	case 1:
		_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, int64(len(data)))
	case 2:
		if unix.Fremovexattr(int(f.Fd()), "user.note") != nil {
			_ = unix.Fsetxattr(int(f.Fd()), "user.note", fmt.Append(nil, at), 0)
		}
	case 3:
		_, _ = f.WriteAt(data, at) // zeros
	default:
		_, _ = rand.NewChaCha8([32]byte{byte(at)}).Read(data)
		_, _ = f.WriteAt(data, at)
	}
}

// Describe returns one line per file in dir, with everything that a copy must preserve.
func Describe(t testing.TB, dir string) string {
	t.Helper()
	var all strings.Builder
	inodes := map[uint64]int{} // numbered in order of appearance, so that hard links are comparable across copies
	if err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err != nil || unix.Lstat(path, &st) != nil {
			return err
		}
		if inodes[st.Ino] == 0 {
			inodes[st.Ino] = len(inodes) + 1
		}
		var content []byte
		if e.Type().IsRegular() {
			content, err = os.ReadFile(path)
		}
		target, _ := os.Readlink(path)
		note := make([]byte, 20)
		n, _ := unix.Lgetxattr(path, "user.note", note)
		fmt.Fprintf(&all, "%q #%d %o %d:%d %d %q %q %d %.8x\n", strings.TrimPrefix(path, dir), inodes[st.Ino], st.Mode, st.Uid, st.Gid, st.Mtim.Nano(),
			target, note[:max(n, 0)], len(content), sha256.Sum256(content))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return all.String()
}

// Dir returns an empty directory on a dedicated ext4 file system, so that syncing it does not wait for other
// tests' writes.
func Dir(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	script := `mount -t tmpfs tmpfs "$0"; cd "$0"; mkfs.ext4 -q -b 4096 -I 256 image 256M; mkdir fs; mount -o loop image fs; mkdir fs/dir`
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	if out, err := exec.Command("sh", "-ec", script, dir).CombinedOutput(); err != nil {
		t.Fatalf("create an ext4 file system (the test must run as root): %v: %s", err, out)
	}
	return filepath.Join(dir, "fs/dir")
}
