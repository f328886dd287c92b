package lab

import (
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// tmpfs is the mount point for [Options.RunTmpfs].
func (h *Host) tmpfs() string { return filepath.Join(h.Dir, "tmpfs") }

func (h *Host) mountTmpfs() {
	h.t.Helper()
	if err := errors.Join(os.Mkdir(h.tmpfs(), 0o755), unix.Mount("tmpfs", h.tmpfs(), "tmpfs", 0, "size=32m,mode=755")); err != nil {
		h.t.Fatalf("mount a tmpfs for %s: %v", h.Name, err)
	}
}

// FillRunDir takes all free space of the run directory's tmpfs. Call it again to take what has been freed since.
// It needs [Options.RunTmpfs].
func (h *Host) FillRunDir() {
	h.t.Helper()
	f, err := os.OpenFile(filepath.Join(h.tmpfs(), "filler"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		h.t.Fatalf("%v", err)
	}
	defer f.Close()
	for block := make([]byte, 1<<16); err == nil; {
		_, err = f.Write(block)
	}
	if !errors.Is(err, unix.ENOSPC) {
		h.t.Fatalf("fill the run directory of %s: %v", h.Name, err)
	}
}

// FreeRunDir undoes [Host.FillRunDir].
func (h *Host) FreeRunDir() {
	h.t.Helper()
	if err := os.Remove(filepath.Join(h.tmpfs(), "filler")); err != nil {
		h.t.Fatalf("%v", err)
	}
}
