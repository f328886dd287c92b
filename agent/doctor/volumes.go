package doctor

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/troupe-sh/troupe/internal/hostfs"
)

const volumesCheck = "volumes"

// spaceReserver is an optional part of a [Probe].
type spaceReserver interface {
	// reserveSpace briefly reserves a block on the file system of dir, which need not exist yet.
	// It can return ErrNotRoot or [errors.ErrUnsupported].
	reserveSpace(dir string) error
}

// volumeReservations warns of a file system on which other files can take the space of volumes.
func volumeReservations(_ context.Context, e *examination) Finding {
	probe, canCheck := e.Probe.(spaceReserver)
	if !canCheck {
		return ok("not checked")
	}
	dir := filepath.Join(e.Dirs.Data, "volumes")
	switch err := probe.reserveSpace(dir); {
	case errors.Is(err, errors.ErrUnsupported):
		return warn("the file system of "+dir+" cannot reserve space: if it fills up, writes to all volumes fail",
			"monitor its free space, or put that directory on ext4 or XFS; on ZFS, use a zvol for that")
	case err != nil:
		return unknown(err)
	}
	return ok("the file system of " + dir + " supports preallocation")
}

func (m Machine) reserveSpace(dir string) error {
	f, err := os.CreateTemp(dir, ".troupe-doctor")
	if parent := filepath.Dir(dir); errors.Is(err, os.ErrNotExist) && parent != dir {
		return m.reserveSpace(parent) // dir would be created on its parent's file system
	}
	if err != nil {
		return probeError(err)
	}
	return errors.Join(os.Remove(f.Name()), hostfs.Reserve(f, 4096), f.Close())
}
