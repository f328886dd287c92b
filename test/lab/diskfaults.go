package lab

import (
	"errors"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// Stall blocks all writes until resume is called or the test ends.
func (d *Disk) Stall(t TB) (resume func()) {
	t.Helper()
	d.run("fsfreeze", "--freeze", d.Dir)
	resume = sync.OnceFunc(func() { d.run("fsfreeze", "--unfreeze", d.Dir) })
	t.Cleanup(resume)
	return resume
}

// Fail makes all I/O return EIO, until [Disk.CutPower] mounts the file system again.
func (d *Disk) Fail() {
	d.t.Helper()
	root, err := os.Open(d.Dir)
	if err != nil {
		d.t.Fatalf("%v", err)
	}
	err = shutDown(root)
	if root.Close(); err != nil {
		d.t.Fatalf("shut down %s: %v", d.Dir, err)
	}
	d.failed = true
}

// Fill allocates all free space, including root's reserve, until free is called.
func (d *Disk) Fill() (free func()) {
	d.t.Helper()
	f, err := os.CreateTemp(d.Dir, "filler")
	if err != nil {
		d.t.Fatalf("%v", err)
	}
	defer f.Close()
	// ext4 keeps the blocks that it has allocated before it runs out.
	if err := unix.Fallocate(int(f.Fd()), 0, 0, 1<<40); !errors.Is(err, unix.ENOSPC) {
		d.t.Fatalf("fill %s: got %v, want ENOSPC", d.Dir, err)
	}
	return func() { d.run("rm", f.Name()) }
}
