package disk

import "github.com/troupe-sh/troupe/internal/hostfs"

// reservation is the state of a disk's last check.
type reservation struct {
	allocated int64 // the image's bytes on the host after the last reservation; less than its size if the host compresses
	failed    bool  // the last attempt failed, which has been logged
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
