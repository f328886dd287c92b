package disk

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/troupe-sh/troupe/internal/usage"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

var errRemoved = errors.New("the volume was moved, replaced or deleted meanwhile")

// reader is a running call of [Store.View].
type reader struct{ cancel context.CancelCauseFunc }

// View keeps a disk mounted while f reads the directory dir. Unlike [Store.Work], it neither
// interrupts the disk's job nor yields to a later one, so a slow client delays no backup or copy.
// f's context ends before the disk is removed.
func (s *Store) View(ctx context.Context, id string, f func(ctx context.Context, dir string) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r := &reader{cancel}
	var d *disk
	if err := s.withDisk(id, func(found *disk) error {
		d = found
		return s.addReader(d, r)
	}); err != nil {
		return err
	}
	defer s.removeReader(d, r)
	err := f(ctx, d.path(dataDir))
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// walkLimit bounds the concurrent calls of [Store.ViewInTurn] for one disk.
var walkLimit = usage.Limit[int]{PerOwner: 2}

// ViewInTurn is like [Store.View] for an f that walks the files, and so needs buffers and temporary files. It waits
// while too many such calls read the same disk.
func (s *Store) ViewInTurn(ctx context.Context, id string, f func(ctx context.Context, dir string) error) error {
	return s.View(ctx, id, func(ctx context.Context, dir string) error {
		if err := s.walks.Acquire(ctx, id, 1, walkLimit); err != nil {
			return err
		}
		defer s.walks.Release(id, 1)
		return f(ctx, dir)
	})
}

// Scratch returns the directory for the file lists of a disk's readers.
func (s *Store) Scratch(id string) tree.Scratch {
	return tree.Scratch{Dir: filepath.Join(s.dir, id, transitDir)}
}

// addReader mounts d and registers r. A crash can leave a copy from another node only partly applied, so that copy
// is finished before anything reads the files.
func (s *Store) addReader(d *disk, r *reader) error {
	err := s.mount(d)
	if err != nil && s.hostIsFull() { // replaying a thin image's journal takes space
		err = errors.Join(s.useSpare(d), s.mount(d))
	}
	if err == nil && d.job == nil { // a running job has already called finishReceivedCopy
		err = d.finishReceivedCopy()
	}
	if err != nil {
		return errors.Join(err, s.unmountIfIdle(d))
	}
	if d.readers == nil {
		d.readers = map[*reader]bool{}
	}
	d.readers[r] = true
	return nil
}

func (s *Store) removeReader(d *disk, r *reader) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.readers, r)
	if d.removed {
		return
	}
	if err := s.unmountIfIdle(d); err != nil {
		s.log.Warn("cannot unmount a volume", "error", err)
	}
}
