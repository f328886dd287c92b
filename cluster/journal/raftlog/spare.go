package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// Spares are preallocated files for future log segments, so that appends continue when other processes
// have filled the disk. Their space is never released: an obsolete segment is recycled whenever a
// spare is missing. Spares are numbered, and the highest is used first.
const (
	sparePrefix = "spare"
	// Temporary names for a spare that is being allocated or zeroed. refillSpares has its own, because it
	// runs concurrently with appends.
	spareTemp       = "spare.new"
	spareRefillTemp = "spare.stock"
)

func (l *diskLog) spareName(i int) string {
	name := sparePrefix
	if i > 0 {
		name = fmt.Sprintf("%s.%d", sparePrefix, i)
	}
	return filepath.Join(l.dir, name)
}

// countSpares counts the usable spares from a previous run and deletes the others.
func (l *diskLog) countSpares() error {
	for {
		info, err := os.Stat(l.spareName(l.readySpares))
		if errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err != nil {
			return err
		}
		if info.Size() != l.segmentSize { // the segment size changed, or the disk was full
			break
		}
		l.readySpares++
	}
	// Spares after a gap in the numbering were not counted.
	names, err := filepath.Glob(filepath.Join(l.dir, sparePrefix+"*"))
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

// fillHoles allocates the last segment and the spares again. In a sparse copy of the data directory, they have
// their sizes but not their disk space.
func (l *diskLog) fillHoles() (err error) {
	if n := len(l.segments); n > 0 {
		err = reserve(l.segments[n-1].f.Name(), l.segmentSize)
	}
	for i := range l.readySpares {
		err = errors.Join(err, reserve(l.spareName(i), l.segmentSize))
	}
	return err
}

func (l *diskLog) isSpare(name string) bool {
	for i := range l.readySpares {
		if l.spareName(i) == name {
			return true
		}
	}
	return false
}

// reserveLeft returns how many bytes can be appended without free disk space.
func (l *diskLog) reserveLeft() int64 {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	left := int64(l.readySpares) * l.segmentSize
	if n := len(l.segments); n > 0 {
		left += max(l.segmentSize-l.segments[n-1].end, 0)
	}
	return left
}

// refillSpares creates missing spares until there are enough or allocation fails.
func (l *diskLog) refillSpares() error {
	for {
		l.writeMu.Lock()
		enough := l.readySpares >= l.wantSpares
		l.writeMu.Unlock()
		if enough {
			return nil
		}
		// Allocate outside the lock, so that appends continue.
		f, err := l.makeSpare(spareRefillTemp)
		if err != nil {
			return err
		}
		l.writeMu.Lock()
		err = l.addSpare(f.Name())
		l.writeMu.Unlock()
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
}

// addSpare renames a preallocated file to the next spare's name.
func (l *diskLog) addSpare(name string) error {
	if err := os.Rename(name, l.spareName(l.readySpares)); err != nil {
		return err
	}
	l.readySpares++
	return nil
}

// prepareSpare preallocates the next segment while the disk has space.
func (l *diskLog) prepareSpare() {
	f, err := l.makeSpare(spareTemp)
	if err == nil {
		err = errors.Join(l.addSpare(f.Name()), f.Close())
	}
	if err != nil {
		l.log.Warn("journal: cannot preallocate the next log segment yet", "error", err)
	}
}

// takeSpare returns a spare, creating one if necessary.
func (l *diskLog) takeSpare() (*os.File, error) {
	if l.readySpares == 0 {
		return l.makeSpare(spareTemp)
	}
	f, err := os.OpenFile(l.spareName(l.readySpares-1), os.O_RDWR, 0)
	if err == nil {
		l.readySpares--
	}
	return f, err
}

// makeSpare creates a file and allocates one segment's space for it.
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

// unlinkSegment deletes s's file or renames it for recycling, so that it is not loaded after a crash.
func (l *diskLog) unlinkSegment(s *segment, recycle bool) error {
	if recycle {
		return os.Rename(s.f.Name(), filepath.Join(l.dir, spareTemp))
	}
	return os.Remove(s.f.Name())
}

// recycle zeroes a segment that unlinkSegment has renamed and that has no readers, and makes it a spare.
func (l *diskLog) recycle(f *os.File) {
	name := filepath.Join(l.dir, spareTemp)
	err := atomicfile.SyncDir(l.dir) // or a crash could leave a zeroed file under the segment's name
	if err == nil {
		err = zeroRange(f, 0, l.segmentSize)
	}
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = l.addSpare(name)
	}
	if err != nil {
		l.log.Warn("journal: cannot recycle an obsolete log segment", "error", errors.Join(err, os.Remove(name)))
	}
}

// allocate extends f to size bytes, backed by disk space.
func allocate(f *os.File, size int64) error {
	info, err := f.Stat()
	if err != nil || info.Size() >= size {
		return err
	}
	err = unix.Fallocate(int(f.Fd()), 0, info.Size(), size-info.Size())
	if errors.Is(err, unix.EOPNOTSUPP) {
		err = writeZeros(f, info.Size(), size)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("allocate %d bytes for %s: %w", size, f.Name(), err), f.Truncate(info.Size()))
	}
	return f.Sync()
}

// writeZeros is the fallback for file systems without fallocate.
func writeZeros(f *os.File, from, to int64) error {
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

// zeroRange zeroes a range of f in place. It neither releases nor needs disk space.
func zeroRange(f *os.File, from, to int64) error {
	if from >= to {
		return nil
	}
	err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_ZERO_RANGE|unix.FALLOC_FL_KEEP_SIZE, from, to-from)
	if err == nil {
		return nil
	}
	return writeZeros(f, from, to)
}
