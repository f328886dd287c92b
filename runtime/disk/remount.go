package disk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/hostfs"
	"github.com/troupe-sh/troupe/runtime/volume/health"
)

// When a full host fails a write, ext4 aborts the image's journal and rejects all further writes. Only
// a new mount replays the journal, and that requires every container to release the old one.

const (
	// fullBelow is the free space below which an image would soon fail again.
	fullBelow     = 64 << 20
	detachTimeout = 30 * time.Second

	// detachInterval is how long an image can stay in use before its containers are killed again.
	detachInterval = 3 * time.Second
	// remountInterval spaces out the remounts of an image that fails again without a full host, as a damaged one does.
	remountInterval = 10 * time.Minute
)

var errRemounted = fmt.Errorf("%w: the volume became read-only, and is being mounted again", ErrInterrupted)

// Detach kills the containers that mount a pod's PVC, and removes the pod's other mounts of it. It is called with the
// disk locked.
type Detach func(context.Context, User) error

// remountState tracks the remounts of an image.
type remountState struct {
	unfinished atomic.Bool  // a remount is running, or has failed
	deletions  atomic.Int32 // running calls of Modify on a full host
	notBefore  time.Time    // of the next automatic remount; under disk.mu

	hostWasFull    bool // since the last remount, while the image could lack space; under disk.mu
	optionsUpdated bool // since the image could last rely on its reservation; under disk.mu
}

func (s *Store) hostIsFull() bool {
	free, _, err := s.freeSpace()
	return err == nil && free < fullBelow
}

// failedImage returns d's image, and whether it rejects writes and a full host can be the cause.
func (d *disk) failedImage() (i image, failed bool) {
	i, isImage := d.backend().(image)
	if !isImage || d.removed {
		return i, false
	}
	// An image still looks reserved after a snapshot or a reflink has shared its blocks. Without a full host, the cause
	// is more likely damage, which further writes would spread.
	if i.isReserved(d.record.Load().Size) && !d.remount.hostWasFull {
		return i, false
	}
	if !i.mounted() {
		return i, d.remount.unfinished.Load()
	}
	return i, health.RejectsWrites(i.root)
}

// protectFromFullHost updates the options of an image that has lost its reservation, or that an earlier release has mounted.
func (s *Store) protectFromFullHost(d *disk) {
	d.mu.Lock()
	defer d.mu.Unlock()
	i, isImage := d.backend().(image)
	needsOptions := isImage && i.mounted() && i.mayLackSpace()
	if needsOptions && !d.remount.optionsUpdated && !health.RejectsWrites(i.root) {
		if err := i.updateMountOptions(); err != nil {
			s.log.Warn("cannot update a volume's mount options", "claim", d.record.Load().Claim, "error", err)
		}
	}
	d.remount.optionsUpdated = needsOptions
}

// recoverFromFullHost remounts a failed image that pods use, once the host has space again.
func (s *Store) recoverFromFullHost(d *disk) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(s.podsOf(d)) == 0 {
		return
	}
	if s.hostIsFull() { // the image may become read-only only at its next write, when the host has space again
		d.remount.notBefore = time.Time{}
		if i, isImage := d.backend().(image); isImage && i.mayLackSpace() {
			d.remount.hostWasFull = true
		}
		return
	}
	if i, failed := d.failedImage(); failed && time.Now().After(d.remount.notBefore) {
		if err := s.remountImage(d, i); err != nil {
			s.log.Error("cannot make a volume writable again", "claim", d.record.Load().Claim, "error", err)
		}
		d.remount.notBefore = time.Now().Add(remountInterval)
	}
}

// remountImage takes an image away from all its users, and mounts it again. The caller holds d.mu.
func (s *Store) remountImage(d *disk, i image) error {
	if d.interrupt(); d.removed { // interrupt releases the lock
		return ErrNotFound
	}
	if _, failed := d.failedImage(); !failed { // another call has remounted it meanwhile
		return nil
	}
	s.log.Warn("restarting the containers of a volume that became read-only, to mount it again", "claim", d.record.Load().Claim)
	d.remount.unfinished.Store(true)
	for r := range d.readers {
		r.cancel(errRemounted)
	}
	if err := s.releaseImage(d, i); err != nil {
		return fmt.Errorf("release %s: %w", i.file, err)
	}
	if err := i.mount(); err != nil {
		return err
	}
	d.remount.unfinished.Store(false)
	d.remount.hostWasFull = false
	d.discards = false // failed writes can leave allocated blocks behind
	return nil
}

// releaseImage returns when nothing has i mounted. A container that was just starting escapes the first attempt.
func (s *Store) releaseImage(d *disk, i image) error {
	ctx, cancel := context.WithTimeout(context.Background(), detachTimeout)
	defer cancel()
	for {
		if err := s.detachPods(ctx, d); err != nil {
			return err
		}
		if err := i.unmount(); err != nil {
			return err
		}
		lock, err := i.lockDetached(detachInterval)
		if err == nil {
			return lock.Close()
		}
		if !errors.Is(err, errMounted) || ctx.Err() != nil {
			return err
		}
	}
}

func (s *Store) detachPods(ctx context.Context, d *disk) (err error) {
	var users []User
	s.mu.Lock()
	detach := s.detach
	for pod, claims := range s.pods {
		for claim, used := range claims {
			if used == d {
				users = append(users, User{Pod: pod, Claim: claim})
			}
		}
	}
	s.mu.Unlock()
	if detach == nil && len(users) > 0 {
		return ErrInUse
	}
	for _, u := range users {
		err = errors.Join(err, detach(ctx, u))
	}
	return err
}

// AwaitRemount returns when a container can mount the disk of a pod's PVC. It does nothing for other volumes.
func (s *Store) AwaitRemount(u User) error {
	id, _ := s.Of(u)
	d := s.lookup(id)
	switch {
	case d == nil:
	case d.remount.deletions.Load() > 0: // a writer would take the spare space
		return fmt.Errorf("PVC %s: files are being deleted to free disk space", u.Claim)
	case d.remount.unfinished.Load():
		return s.withDisk(id, s.mount)
	}
	return nil
}

// Modify is like [Store.ViewInTurn] for an f that deletes files. It also works while the host is full, for which it may
// restart the containers that use the disk. When it returns, the host has the space that f has freed.
func (s *Store) Modify(ctx context.Context, id string, f func(ctx context.Context, dir string) error) error {
	d := s.lookup(id)
	if d == nil || !d.isImage() {
		defer hostfs.CommitFreedSpace(s.dir)
		return s.ViewInTurn(ctx, id, f)
	}
	if s.hostIsFull() {
		d.remount.deletions.Add(1)
		defer d.remount.deletions.Add(-1)
	}
	i := d.backend().(image)
	if err := s.withDisk(id, func(d *disk) error { return s.makeWritable(d, i) }); err != nil {
		return err
	}
	return s.ViewInTurn(ctx, id, func(ctx context.Context, dir string) error {
		err := errors.Join(f(ctx, dir), syncFileSystem(dir))
		if i.thin {
			err = errors.Join(err, i.trim()) // the option discard works in the background
		}
		return err
	})
}

// makeWritable prepares d's image for deletions. The caller holds d.mu.
func (s *Store) makeWritable(d *disk, i image) error {
	if i.mounted() {
		// Pending writes must fail now, or they would take the spare space. ext4 becomes read-only at the next change
		// after such a failure.
		_ = syncFileSystem(i.root)
		_ = os.Chtimes(i.root, time.Time{}, time.Now())
	}
	if err := s.useSpare(d); err != nil {
		return err
	}
	if _, failed := d.failedImage(); failed {
		return s.remountImage(d, i)
	}
	return nil
}

func syncFileSystem(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd())))
}
