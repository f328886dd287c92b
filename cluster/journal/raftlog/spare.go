package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Spare files are segments to be: they have their room on the disk, so that the
// log goes on when everybody else has filled it. That room is never given back:
// a segment that is no longer needed becomes a spare file where one is missing.
// They are numbered, and the last one is used first.
const (
	spare = "spare"
	// unready is a spare file that is being made, or still holds records; stocked
	// is one that is made beside the writes.
	unready = "spare.new"
	stocked = "spare.stock"
)

func (l *diskLog) spareName(i int) string {
	name := spare
	if i > 0 {
		name = fmt.Sprintf("%s.%d", spare, i)
	}
	return filepath.Join(l.dir, name)
}

// countSpares finds the spare files of an earlier life.
func (l *diskLog) countSpares() error {
	for ; ; l.ready++ {
		info, err := os.Stat(l.spareName(l.ready))
		if errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err != nil {
			return err
		}
		if info.Size() != l.segmentSize { // of another size of segments, or made on a full disk
			break
		}
	}
	// What stands behind a gap is not known as spare.
	names, err := filepath.Glob(filepath.Join(l.dir, spare+"*"))
	if err != nil {
		return err
	}
	for _, name := range names {
		if !l.isSpare(name) {
			if err := os.Remove(name); err != nil {
				return err
			}
		}
	}
	return nil
}

func (l *diskLog) isSpare(name string) bool {
	for i := range l.ready {
		if l.spareName(i) == name {
			return true
		}
	}
	return false
}

// left is how much can be written whatever the disk has left.
func (l *diskLog) left() int64 {
	l.writing.Lock()
	defer l.writing.Unlock()
	left := int64(l.ready) * l.segmentSize
	if n := len(l.segments); n > 0 {
		left += max(l.segmentSize-l.segments[n-1].end, 0)
	}
	return left
}

// stock makes the spare files that are missing, as far as there is room.
func (l *diskLog) stock() error {
	for {
		l.writing.Lock()
		enough := l.ready >= l.spares
		l.writing.Unlock()
		if enough {
			return nil
		}
		// Beside the writes, which go on meanwhile.
		f, err := l.makeSpare(stocked)
		if err != nil {
			return err
		}
		l.writing.Lock()
		err = l.keep(f.Name())
		l.writing.Unlock()
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
}

// keep puts a file with its room to the spare ones.
func (l *diskLog) keep(name string) error {
	if err := os.Rename(name, l.spareName(l.ready)); err != nil {
		return err
	}
	l.ready++
	return nil
}

// prepareSpare gets the next segment's room while there is some.
func (l *diskLog) prepareSpare() {
	f, err := l.makeSpare(unready)
	if err == nil {
		err = errors.Join(l.keep(f.Name()), f.Close())
	}
	if err != nil {
		l.log.Warn("journal: cannot preallocate the next log segment yet", "error", err)
	}
}

// takeSpare returns a spare file, made if need be.
func (l *diskLog) takeSpare() (*os.File, error) {
	if l.ready == 0 {
		return l.makeSpare(unready)
	}
	f, err := os.OpenFile(l.spareName(l.ready-1), os.O_RDWR, 0)
	if err == nil {
		l.ready--
	}
	return f, err
}

// makeSpare makes a file of that name that has a segment's room.
func (l *diskLog) makeSpare(name string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(l.dir, name), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	if err := allocate(f, l.segmentSize); err != nil {
		return nil, errors.Join(err, f.Close(), os.Remove(f.Name()))
	}
	return f, nil
}

// unname takes a segment's name away, so that it is none after a crash either.
func (l *diskLog) unname(s *segment, again bool) error {
	if again {
		return os.Rename(s.f.Name(), filepath.Join(l.dir, unready))
	}
	return os.Remove(s.f.Name())
}

// reuse makes a spare file of a segment that has no name any more, and no reader.
func (l *diskLog) reuse(f *os.File) {
	name := filepath.Join(l.dir, unready)
	err := syncDir(l.dir) // else a crash may leave the old name, and nothing behind it
	if err == nil {
		err = zero(f, 0, l.segmentSize)
	}
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = l.keep(name)
	}
	if err != nil {
		l.log.Warn("journal: cannot recycle an obsolete log segment", "error", errors.Join(err, os.Remove(name)))
	}
}

// allocate gives f size bytes of the disk.
func allocate(f *os.File, size int64) error {
	info, err := f.Stat()
	if err != nil || info.Size() >= size {
		return err
	}
	err = unix.Fallocate(int(f.Fd()), 0, info.Size(), size-info.Size())
	if errors.Is(err, unix.EOPNOTSUPP) {
		err = fill(f, info.Size(), size)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("allocate %d bytes for %s: %w", size, f.Name(), err), f.Truncate(info.Size()))
	}
	return f.Sync()
}

// fill writes zeros where the file system has no other way to reserve room.
func fill(f *os.File, from, to int64) error {
	zeros := make([]byte, 1<<20)
	for from < to {
		n, err := f.WriteAt(zeros[:min(int64(len(zeros)), to-from)], from)
		if err != nil {
			return err
		}
		from += int64(n)
	}
	return nil
}

// zero overwrites what stands from one place of f to another. The file keeps its
// room, and none is needed.
func zero(f *os.File, from, to int64) error {
	if from >= to || unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_ZERO_RANGE|unix.FALLOC_FL_KEEP_SIZE, from, to-from) == nil {
		return nil
	}
	return fill(f, from, to) // by hand, where the file system cannot
}
