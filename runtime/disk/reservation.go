package disk

import (
	"errors"
	"fmt"

	"github.com/troupe-sh/troupe/internal/hostfs"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// reservation is the state of a disk's last check.
type reservation struct {
	allocated int64 // the image's bytes on the host after the last reservation; less than its size if the host compresses
	failed    bool  // the last attempt failed, which has been logged
}

// Reserve turns a thin disk with a size limit into a reserved one, without copying it or disturbing its pods. If that
// would put the host under disk pressure, the disk stays thin.
func (s *Store) Reserve(id string) error {
	return s.withDisk(id, func(d *disk) error {
		r := *d.record.Load()
		if !r.Thin || r.Plain {
			return nil
		}
		if _, failed := d.failedImage(); failed { // a reserved image would not be mounted again
			return errRemounted
		}
		s.spaceMu.Lock()
		defer s.spaceMu.Unlock()
		free, err := s.spaceFor(d)
		if err != nil {
			return err
		}
		size := max(r.Size, r.Wanted)
		if need := size - d.backend().allocated(); need > free {
			return fmt.Errorf("%w for %dMi, because %dMi are left for volumes", tree.ErrNoRoom, need>>20, max(free, 0)>>20)
		}
		// The record comes first: after a crash, restoreReservation and protectFromFullHost do the rest.
		if err := d.updateRecord(func(r *Record) { r.Thin, r.Trimmed = false, false }); err != nil {
			return err
		}
		if err := d.reserveInPlace(size); err != nil {
			d.discards, d.remount.optionsUpdated = false, false // the next check releases what was allocated
			return errors.Join(err, d.updateRecord(func(r *Record) { r.Thin = true }))
		}
		s.log.Info("reserved the space of a thin volume", "claim", r.Claim)
		return nil
	})
}

// reserveInPlace allocates a disk that has been thin, and keeps its file system from releasing space.
func (d *disk) reserveInPlace(size int64) error {
	if i, isImage := d.backend().(image); isImage && i.mounted() {
		if err := i.updateMountOptions(); err != nil {
			return err
		}
	}
	return errors.Join(d.releaseSpare(), d.reserve(size))
}

// restoreReservation allocates the holes in d's image file again, if a pod uses d and it is not thin-provisioned.
// fstrim, which most distributions run weekly on every mounted file system, punches holes into an image
// through its loop device. Disabling discards on the device is no alternative: on some kernels
// that cannot be undone, and it outlives the device's attachment to the image.
func (s *Store) restoreReservation(d *disk) {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := d.record.Load()
	if r.Thin || !d.isImage() || len(s.podsOf(d)) == 0 {
		return
	}
	if allocated := d.backend().allocated(); allocated >= r.Size || allocated == d.reservation.allocated {
		return // no space was released since the last reservation
	}
	if err := s.reserve(d, r.Size); err != nil {
		if !d.reservation.failed {
			s.log.Warn("cannot reserve the space of a volume again; writes to it fail if the node's disk fills up", "claim", r.Claim, "error", err)
		}
		d.reservation = reservation{failed: true}
		return
	}
	d.reservation = reservation{allocated: d.backend().allocated()}
}

// GrowsIn returns the directory in which writes to a disk need free space, or "" if all its space is reserved.
func (s *Store) GrowsIn(id string) string {
	d := s.lookup(id)
	if d == nil {
		return ""
	}
	if i, ok := d.backend().(image); ok && i.isReserved(d.record.Load().Size) {
		return ""
	}
	return s.dir
}

// isReserved reports whether an image of the given size can be written to while the host is full.
func (i image) isReserved(size int64) bool {
	return !i.thin && i.allocated() >= size && !hostfs.CopiesOnWrite(i.file)
}
