package lab

import (
	"os"
	"sync"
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
