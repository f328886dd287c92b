// Package hostfstest gives privileged tests a loop disk with a file system of their choice.
package hostfstest

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
)

// Reserving lists the common file systems that can reserve space.
var Reserving = []string{"ext4", "xfs", "btrfs"}

// XFS is formatted as by RHEL, and Btrfs is mounted as by Fedora.
var (
	formatOptions = map[string]string{"ext4": "-m 0", "ext3": "-m 0", "xfs": "-m crc=1,reflink=1"}
	mountOptions  = map[string]string{"xfs": ",noquota", "btrfs": ",compress=zstd:1"}
)

// Disk is the mount point of a file system.
type Disk struct{ Dir string }

// New mounts an empty file system of a type, such as "xfs", until the test ends. Its size is such as "4G".
func New(t *testing.T, fsType, size string) Disk {
	t.Helper()
	dir, err := os.MkdirTemp("", "fs") // t.TempDir is too long for the paths of sockets
	must.Succeed(t, err)
	d := Disk{filepath.Join(dir, "mnt")}
	t.Cleanup(func() {
		_ = unix.Unmount(d.Dir, unix.MNT_DETACH) // mounting may have failed
		must.Succeed(t, os.RemoveAll(dir))
	})
	const script = `truncate -s $1 image; mkfs.$0 -q $2 image; mkdir mnt; mount -o loop$3 image mnt`
	c := exec.Command("sh", "-ec", script, fsType, size, formatOptions[fsType], mountOptions[fsType])
	c.Dir = dir
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("create a file system of type %s: %v: %s", fsType, err, out)
	}
	return d
}

// Free syncs the file system, and returns its available bytes.
func (d Disk) Free(t *testing.T) int64 {
	t.Helper()
	root, err := os.Open(d.Dir)
	must.Succeed(t, err)
	defer root.Close()
	_ = unix.Syncfs(int(root.Fd())) // reports earlier writes to a full disk
	var stat unix.Statfs_t
	must.Succeed(t, unix.Statfs(d.Dir, &stat))
	return int64(stat.Bavail) * stat.Bsize
}

// Leave occupies all space except for free bytes, until release is called.
func (d Disk) Leave(t *testing.T, free int64) (release func()) {
	t.Helper()
	f, err := os.CreateTemp(d.Dir, "filler")
	must.Succeed(t, err)
	defer f.Close()
	want := d.Free(t) - free
	if free == 0 {
		want += 1 << 30 // statfs only estimates
	}
	for size, piece := int64(0), int64(64<<20); size < want && piece >= 4096; {
		if err := unix.Fallocate(int(f.Fd()), 0, size, min(piece, want-size)); errors.Is(err, unix.ENOSPC) {
			piece /= 4
		} else {
			must.Succeed(t, err)
			size += piece
		}
	}
	t.Logf("%d MiB are free", d.Free(t)>>20)
	return func() {
		must.Succeed(t, os.Truncate(f.Name(), 0), os.Remove(f.Name()))
		t.Logf("%d MiB are free again", d.Free(t)>>20)
	}
}
