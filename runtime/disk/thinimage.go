package disk

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

const (
	// spareBytes is the largest size of a spare file. Mounting an image and deleting its files both write metadata
	// into holes, so an image that has filled its host could otherwise never be emptied.
	spareBytes = 16 << 20
	// worthTrimming is the excess on the host for which an idle image is mounted and trimmed.
	worthTrimming = 64 << 20
)

// maintainThinImage replaces a released spare file. Once, it also returns the space of files that were deleted
// while the image was mounted without the option discard, or just before a crash.
func (s *Store) maintainThinImage(d *disk) {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := d.record.Load()
	i, isImage := d.backend().(image)
	if !isImage || !r.Thin || d.removed {
		return
	}
	s.allocateSpare(d)
	if d.discards {
		return
	}
	d.discards = true
	var err error
	if i.mounted() {
		err = i.trim()
	} else if i.allocated()-r.Used > worthTrimming {
		if err = i.mount(); err == nil {
			err = errors.Join(i.trim(), i.unmount())
		}
	}
	if err != nil {
		s.log.Warn("cannot release a thin volume's unused space", "claim", r.Claim, "error", err)
	}
}

// allocateSpare creates the spare file of a thin image with live data, if the host has space. The caller holds d.mu.
func (s *Store) allocateSpare(d *disk) {
	r := d.record.Load()
	hasWriters := r.Live && !r.Trimmed
	if !d.isImage() || !r.Thin || !hasWriters {
		return
	}
	if _, err := os.Stat(d.path(spareFile)); err == nil || s.hostIsFull() {
		return
	}
	f, err := os.OpenFile(d.path(spareFile), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return // the next check tries again
	}
	defer f.Close()
	if err := unix.Fallocate(int(f.Fd()), 0, 0, min(spareBytes, r.Size/16)); errors.Is(err, unix.ENOSPC) {
		_ = d.releaseSpare() // likewise
	}
}

// useSpare gives the space of d's spare file to the host, if that is full.
func (s *Store) useSpare(d *disk) error {
	if !s.hostIsFull() {
		return nil
	}
	_ = os.Truncate(d.path(spareFile), 0) // XFS frees a deleted file in the background; the file may not exist
	err := d.releaseSpare()
	_ = syncFileSystem(d.dir) // commits the deletion; it can report the failed writes of other programs
	return err
}

func (d *disk) releaseSpare() error { return os.RemoveAll(d.path(spareFile)) }
