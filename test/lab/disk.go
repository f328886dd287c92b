package lab

import (
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Disk is an ext4 file system on a loop device, which can lose its power.
type Disk struct {
	t     TB
	Dir   string // where it is mounted
	image string

	failed bool
}

// NewDisk mounts a new file system until the test ends. Create it before the hosts that use it.
func NewDisk(t TB) *Disk {
	t.Helper()
	return NewDiskOfSize(t, "8G")
}

// NewDiskOfSize is [NewDisk] with a size in the notation of mkfs.ext4, such as "500M".
func NewDiskOfSize(t TB, size string) *Disk {
	t.Helper()
	dir := shortDir(t)
	d := &Disk{t: t, Dir: filepath.Join(dir, "mnt"), image: filepath.Join(dir, "image")}
	t.Cleanup(func() {
		d.unmount()
		if err := os.RemoveAll(dir); err != nil {
			t.Errorf("%v", err)
		}
	})
	d.run("mkfs.ext4", "-q", "-E", "lazy_itable_init=1,lazy_journal_init=1,nodiscard", d.image, size)
	d.mount()
	return d
}

func (d *Disk) run(name string, args ...string) {
	d.t.Helper()
	if _, err := output(exec.Command(name, args...)); err != nil {
		d.t.Fatalf("%v", err)
	}
}

func (d *Disk) mount() {
	d.t.Helper()
	if err := os.Mkdir(d.Dir, 0o755); err != nil {
		d.t.Fatalf("%v", err)
	}
	d.run("mount", "-o", "loop,noinit_itable", d.image, d.Dir)
}

// unmount removes the mount point too, which detaches the copies in other mount namespaces.
func (d *Disk) unmount() {
	_ = unix.Unmount(d.Dir, unix.MNT_DETACH) // the test may have failed before it was mounted
	_ = os.Remove(d.Dir)
}

// Sync flushes the file system.
func (d *Disk) Sync() {
	d.t.Helper()
	d.run("sync", "--file-system", d.Dir)
}

// CutPower discards everything that the file system has not flushed, reboots the host, which
// must be the disk's only user, and mounts the file system again.
func (d *Disk) CutPower(h *Host) {
	d.t.Helper()
	if !d.failed {
		d.Fail()
	}
	d.failed = false
	h.Reboot()
	d.unmount()
	// The kernel releases the old loop device at some later time, so mount a copy.
	d.run("cp", "--sparse=always", d.image, d.image+".new")
	if err := os.Rename(d.image+".new", d.image); err != nil {
		d.t.Fatalf("%v", err)
	}
	d.mount()
}

// shutDown stops the ext4 file system that f is on without flushing its journal.
func shutDown(f *os.File) error {
	const (
		ioctlShutdown = 0x8004587d // EXT4_IOC_SHUTDOWN
		noLogFlush    = 2          // EXT4_GOING_FLAGS_NOLOGFLUSH
	)
	return unix.IoctlSetPointerInt(int(f.Fd()), ioctlShutdown, noLogFlush)
}
