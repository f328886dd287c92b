// Package spill keeps large lists in unlinked files, so that a volume's files cannot exhaust the node's memory.
// Small lists never reach the disk. If the disk is full, the rest of a list stays in memory, because that is when
// volumes must be moved or exported.
package spill

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

const (
	writeBufferBytes = 64 << 10
	readBufferBytes  = 4 << 10
)

// Space owns the files of logs and tables that have the same lifetime. It is not safe for concurrent use.
type Space struct {
	create func() (*os.File, error)
	files  []*os.File
	err    error
}

// NewSpace returns a Space that gets its files from create. The caller must close it.
func NewSpace(create func() (*os.File, error)) *Space { return &Space{create: create} }

// Err returns the first read error. Results since that error are incomplete.
func (s *Space) Err() error { return s.err }

// Close releases the disk space. A nil Space has none.
func (s *Space) Close() {
	if s == nil {
		return
	}
	for _, f := range s.files {
		_ = f.Close() // its content is no longer needed
	}
	s.files = nil
}

// Log is a sequence of bytes that grows at its end.
type Log struct {
	space   *Space
	file    *os.File // nil until the first flush
	flushed int64
	tail    []byte // the bytes after those in file
	flushAt int    // a length of tail
}

// NewLog returns an empty Log.
func (s *Space) NewLog() *Log { return &Log{space: s, flushAt: writeBufferBytes} }

// Len returns the number of bytes.
func (l *Log) Len() int64 { return l.flushed + int64(len(l.tail)) }

// Append adds b at the end.
func (l *Log) Append(b []byte) {
	l.tail = append(l.tail, b...)
	if len(l.tail) < l.flushAt {
		return
	}
	if l.flush() != nil {
		l.flushAt = 2 * len(l.tail)
		return
	}
	l.flushed += int64(len(l.tail))
	l.flushAt = writeBufferBytes
	l.tail = l.tail[:0]
	if cap(l.tail) > 2*writeBufferBytes {
		l.tail = nil
	}
}

func (l *Log) flush() error {
	if l.file == nil {
		f, err := l.space.create()
		if err != nil {
			return err
		}
		l.file = f
		l.space.files = append(l.space.files, f)
	}
	_, err := l.file.WriteAt(l.tail, l.flushed)
	if err != nil {
		_ = l.file.Truncate(l.flushed) // only frees the space of a partial write
	}
	return err
}

// Truncate drops all but the first n bytes.
func (l *Log) Truncate(n int64) {
	l.flushed = min(l.flushed, n)
	l.tail = l.tail[:n-l.flushed]
}

// ReadAt implements [io.ReaderAt]. An error other than io.EOF also shows in [Space.Err], and fails all later reads,
// because the kernel reports a lost write only once.
func (l *Log) ReadAt(b []byte, offset int64) (n int, err error) {
	if l.space.err != nil {
		return 0, l.space.err
	}
	if offset < l.flushed {
		n, err = l.file.ReadAt(b[:min(int64(len(b)), l.flushed-offset)], offset)
		if err := cmp.Or(err, writebackError(l.file)); err != nil {
			l.space.err = fmt.Errorf("read a temporary file list: %v", err) // not %w: io.EOF is a failure here
			return 0, l.space.err
		}
	}
	if inTail := offset + int64(n) - l.flushed; inTail >= 0 && inTail < int64(len(l.tail)) {
		n += copy(b[n:], l.tail[inTail:])
	}
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

// writebackError reports whether the kernel has failed to store a part of f. Once that part has left the page cache,
// reading it yields zeros or stale data instead of an error. Unlike fsync, this check writes nothing.
func writebackError(f *os.File) error {
	const beyondEnd = 1 << 40 // no page there can be waited for; errors are recorded for the whole file
	switch err := unix.SyncFileRange(int(f.Fd()), beyondEnd, 1, unix.SYNC_FILE_RANGE_WAIT_BEFORE); err {
	case unix.EIO, unix.ENOSPC, unix.EDQUOT:
		return err
	default: // a kernel without this check must not prevent copies
		return nil
	}
}

// Reader returns a reader of the bytes from start to end. The log can grow meanwhile.
func (l *Log) Reader(start, end int64) *bufio.Reader {
	return bufio.NewReaderSize(io.NewSectionReader(l, start, end-start), int(min(end-start, readBufferBytes)))
}
