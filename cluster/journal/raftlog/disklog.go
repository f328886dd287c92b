package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// diskLog is Raft's write-ahead log (docs/internals/adr/0001 explains why it is not a library's).
// It consists of segment files, each named after its first index. Segments are preallocated and
// spares are kept ready (spare.go), so an append needs a sync but no free space.
//
// A record is
//
//	length  uint32  of what follows the checksum; 0: no more records
//	sum     uint32  CRC-32C of what follows
//	batch   uint64  index of the first record written in the same call
//	index   uint64
//	term    uint64
//	time    int64   AppendedAt, Unix nanoseconds
//	kind    uint8
//	extra   uint32  length of the extensions
//	extensions, data
//
// A crash may tear the last batch, which was never acknowledged and is discarded. A corrupt record
// that precedes a later batch means that acknowledged data was lost, which is an error.
type diskLog struct {
	dir          string
	segmentSize  int64
	wantSpares   int // number of spare segment files to keep
	log          *slog.Logger
	fault        func() error // injects write errors in tests
	syncDuration prometheus.Histogram
	writes       writeTimer // of Raft's appends

	writeMu     sync.Mutex // serializes changes to the log
	readySpares int        // guarded by writeMu

	mu       sync.RWMutex // guards the fields below; not held during an append's I/O
	segments []*segment   // by index, the last one is written to
	first    uint64       // 0: empty
	last     uint64
}

// segment is one file. Only the last one changes.
type segment struct {
	f        *os.File
	start    uint64 // the index in its name
	size     int64  // allocated bytes
	end      int64  // offset after the last record
	dirtyEnd int64  // a failed write may have left data up to here

	loadOnce sync.Once // loads offsets lazily, except for the last segment
	loadErr  error
	offsets  []int64 // of each record
}

const (
	recordHeaderSize = 8                     // length and sum
	metaSize         = 8 + 8 + 8 + 8 + 1 + 4 // batch, index, term, time, kind and extra
	segmentSuffix    = ".log"
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	endian     = binary.BigEndian
	errDamaged = errors.New("damaged")
)

var _ raft.MonotonicLogStore = (*diskLog)(nil)

// openDiskLog opens the log in dir and discards a torn final write.
func openDiskLog(dir string, segmentSize int64, spares int, log *slog.Logger) (*diskLog, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	l := &diskLog{dir: dir, segmentSize: segmentSize, wantSpares: max(spares, 1), log: log, syncDuration: newSyncHistogram()}
	if err := errors.Join(l.countSpares(), l.open()); err != nil {
		l.Close()
		return nil, fmt.Errorf("open log %s: %w", dir, err)
	}
	if err := l.fillHoles(); err != nil {
		log.Warn("journal: cannot reserve space for use when the disk is full", "error", err)
	}
	if l.readySpares == 0 {
		l.prepareSpare()
	}
	return l, nil
}

func (l *diskLog) open() error {
	names, err := os.ReadDir(l.dir) // sorted, as the indexes are
	if err != nil {
		return err
	}
	for _, entry := range names {
		start, ok, err := segmentStart(entry.Name())
		if err != nil {
			return err
		}
		if !ok {
			continue
		}
		f, err := os.OpenFile(filepath.Join(l.dir, entry.Name()), os.O_RDWR, 0)
		if err != nil {
			return err
		}
		info, err := f.Stat()
		if err != nil {
			return err
		}
		l.segments = append(l.segments, &segment{f: f, start: start, size: info.Size()})
	}
	if len(l.segments) == 0 {
		return nil
	}
	tail := l.segments[len(l.segments)-1]
	if err := l.repairTail(tail); err != nil {
		return err
	}
	l.first, l.last = l.segments[0].start, tail.last()
	if l.last < l.first {
		l.first, l.last = 0, 0
	}
	return nil
}

// segmentStart returns the first index of the segment with that file name; ok is false for other files.
func segmentStart(name string) (start uint64, ok bool, err error) {
	base, ok := strings.CutSuffix(name, segmentSuffix)
	if !ok {
		return 0, false, nil
	}
	if start, err = strconv.ParseUint(base, 10, 64); err != nil || start == 0 {
		return 0, false, fmt.Errorf("%s is not the name of a log segment: move the file out of the journal's directory", name)
	}
	return start, true, nil
}

// repairTail finds the end of the last segment's valid records and zeroes the rest.
func (l *diskLog) repairTail(s *segment) error {
	data := make([]byte, s.size)
	if _, err := s.f.ReadAt(data, 0); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	s.loadOnce.Do(func() {}) // marks the offsets as loaded
	s.offsets, s.end = scanRecords(data, s.start)
	rest := data[s.end:]
	garbage := !allZero(rest)
	if garbage {
		next := s.last() + 1
		if index, ok := findLaterBatch(rest, next); ok {
			return fmt.Errorf("%w: %s: record %d is unreadable, but record %d, which was written after it was synced, is intact",
				errDamaged, s.f.Name(), next, index)
		}
		l.log.Warn("journal: dropped an unfinished write", "file", s.f.Name(), "index", next)
	}
	if garbage || s.size < l.segmentSize {
		if err := s.truncate(s.end, max(l.segmentSize, s.end)); err != nil {
			return err
		}
	}
	s.dirtyEnd = s.end
	return nil
}

func allZero(data []byte) bool {
	var zeros [4096]byte
	for len(data) > 0 {
		n := min(len(data), len(zeros))
		if !bytes.Equal(data[:n], zeros[:n]) {
			return false
		}
		data = data[n:]
	}
	return true
}

// scanRecords returns the offsets of a segment's consecutive valid records, and their end.
func scanRecords(data []byte, start uint64) (offsets []int64, end int64) {
	for {
		size, index, _, ok := parseRecord(data[end:])
		if !ok || index != start+uint64(len(offsets)) {
			return offsets, end
		}
		offsets = append(offsets, end)
		end += size
	}
}

// parseRecord verifies the record at the start of data and returns its size and indexes.
func parseRecord(data []byte) (size int64, index, batch uint64, ok bool) {
	if len(data) < recordHeaderSize+metaSize {
		return 0, 0, 0, false
	}
	length := int64(endian.Uint32(data))
	if length < metaSize || length > int64(len(data)-recordHeaderSize) {
		return 0, 0, 0, false
	}
	body := data[recordHeaderSize : recordHeaderSize+length]
	if crc32.Checksum(body, castagnoli) != endian.Uint32(data[4:]) {
		return 0, 0, 0, false
	}
	batch = endian.Uint64(body)
	index = endian.Uint64(body[8:])
	return recordHeaderSize + length, index, batch, true
}

// findLaterBatch searches for an intact record of a batch that started after index lost. Such a record
// proves that lost had been synced.
func findLaterBatch(data []byte, lost uint64) (uint64, bool) {
	for ; len(data) >= recordHeaderSize+metaSize; data = data[1:] {
		// Cheap tests first: the checksum runs over megabytes.
		batch, index := endian.Uint64(data[recordHeaderSize:]), endian.Uint64(data[recordHeaderSize+8:])
		if batch <= lost || index < batch || index-lost > uint64(len(data)) {
			continue
		}
		if _, index, _, ok := parseRecord(data); ok {
			return index, true
		}
	}
	return 0, false
}

// truncate zeroes the segment from end, and extends the file to size bytes.
func (s *segment) truncate(end, size int64) error {
	if err := zeroRange(s.f, end, s.size); err != nil {
		return err
	}
	if err := allocate(s.f, size); err != nil && !errors.Is(err, unix.ENOSPC) {
		return err // ENOSPC is tolerated: the file then grows with each write
	}
	s.end = end
	s.size = max(size, s.size)
	s.dirtyEnd = end
	return s.f.Sync()
}

// load reads the offsets of a segment that is complete.
func (s *segment) load() error {
	s.loadOnce.Do(func() {
		data := make([]byte, s.size)
		_, s.loadErr = s.f.ReadAt(data, 0)
		if s.loadErr != nil && !errors.Is(s.loadErr, io.EOF) {
			return
		}
		s.loadErr = nil
		s.offsets, s.end = scanRecords(data, s.start)
	})
	return s.loadErr
}

// last returns the index of the last record, or start-1 if the segment is empty.
func (s *segment) last() uint64 { return s.start + uint64(len(s.offsets)) - 1 }

// IsMonotonic implements [raft.MonotonicLogStore].
func (l *diskLog) IsMonotonic() bool { return true }

// FirstIndex implements [raft.LogStore].
func (l *diskLog) FirstIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.first, nil
}

// LastIndex implements [raft.LogStore].
func (l *diskLog) LastIndex() (uint64, error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.last, nil
}

// bounds returns the first and the last index; zeros if the log is empty.
func (l *diskLog) bounds() (first, last uint64) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.first, l.last
}

// GetLog implements [raft.LogStore].
func (l *diskLog) GetLog(index uint64, into *raft.Log) error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.first == 0 || index < l.first || index > l.last {
		return raft.ErrLogNotFound
	}
	s := l.segments[l.find(index)]
	if err := s.load(); err != nil {
		return fmt.Errorf("read log %d: %w", index, err)
	}
	if index > s.last() {
		return fmt.Errorf("read log %d: %w: %s ends at %d", index, errDamaged, s.f.Name(), s.last())
	}
	from, to := s.offsets[index-s.start], s.end
	if index < s.last() {
		to = s.offsets[index-s.start+1]
	}
	data := make([]byte, to-from)
	if _, err := s.f.ReadAt(data, from); err != nil {
		return fmt.Errorf("read log %d: %w", index, err)
	}
	if _, got, _, ok := parseRecord(data); !ok || got != index || !decodeRecord(data, into) {
		return fmt.Errorf("read log %d: %w: %s at %d", index, errDamaged, s.f.Name(), from)
	}
	return nil
}

// decodeRecord decodes a record that parseRecord has accepted. The entry shares memory with data.
func decodeRecord(data []byte, into *raft.Log) bool {
	body := data[recordHeaderSize:]
	extra := int(endian.Uint32(body[metaSize-4:]))
	if extra > len(body)-metaSize {
		return false
	}
	*into = raft.Log{
		Index:      endian.Uint64(body[8:]),
		Term:       endian.Uint64(body[16:]),
		AppendedAt: time.Unix(0, int64(endian.Uint64(body[24:]))),
		Type:       raft.LogType(body[32]),
		Extensions: body[metaSize : metaSize+extra : metaSize+extra],
		Data:       body[metaSize+extra:],
	}
	return true
}

// find returns which segment holds index.
func (l *diskLog) find(index uint64) int {
	i, found := slices.BinarySearchFunc(l.segments, index, func(s *segment, index uint64) int {
		switch {
		case s.start < index:
			return -1
		case s.start > index:
			return 1
		}
		return 0
	})
	if !found {
		i--
	}
	return i
}

// StoreLog implements [raft.LogStore].
func (l *diskLog) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements [raft.LogStore]. After an error none of logs is visible, and a retry is safe.
func (l *diskLog) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	if err := l.store(logs); err != nil {
		return fmt.Errorf("write log %d: %w", logs[0].Index, err)
	}
	return nil
}

var buffers = sync.Pool{New: func() any { return new([]byte) }}

func (l *diskLog) store(logs []*raft.Log) error {
	first := logs[0].Index
	if l.last != 0 && first != l.last+1 {
		return fmt.Errorf("not contiguous with the last index %d", l.last)
	}
	buffer := buffers.Get().(*[]byte)
	data := (*buffer)[:0]
	defer func() {
		*buffer = data
		buffers.Put(buffer)
	}()
	var offsets []int64
	for i, log := range logs {
		if log.Index != first+uint64(i) {
			return fmt.Errorf("found index %d, expected %d", log.Index, first+uint64(i))
		}
		offsets = append(offsets, int64(len(data)))
		data = appendRecord(data, first, log)
	}
	s, err := l.segmentForAppend(first, int64(len(data)))
	if err != nil {
		return err
	}
	recordBytes := int64(len(data))
	if leftover := s.dirtyEnd - s.end - recordBytes; leftover > 0 { // zero what a failed write has left
		data = append(data, make([]byte, leftover)...)
	}
	s.dirtyEnd = max(s.dirtyEnd, s.end+int64(len(data)))
	if l.fault != nil {
		if err := l.fault(); err != nil {
			return err
		}
	}
	if _, err := s.f.WriteAt(data, s.end); err != nil {
		return err
	}
	start := time.Now()
	if err := unix.Fdatasync(int(s.f.Fd())); err != nil {
		return fmt.Errorf("sync %s: %w", s.f.Name(), err)
	}
	l.syncDuration.Observe(time.Since(start).Seconds())

	l.mu.Lock()
	defer l.mu.Unlock()
	for _, offset := range offsets {
		s.offsets = append(s.offsets, s.end+offset)
	}
	s.end += recordBytes
	s.dirtyEnd = s.end
	s.size = max(s.size, s.end)
	if l.first == 0 {
		l.first = first
	}
	l.last = s.last()
	return nil
}

func appendRecord(data []byte, batch uint64, log *raft.Log) []byte {
	at := len(data)
	data = append(data, make([]byte, recordHeaderSize)...)
	data = endian.AppendUint64(data, batch)
	data = endian.AppendUint64(data, log.Index)
	data = endian.AppendUint64(data, log.Term)
	data = endian.AppendUint64(data, uint64(log.AppendedAt.UnixNano()))
	data = append(data, byte(log.Type))
	data = endian.AppendUint32(data, uint32(len(log.Extensions)))
	data = append(data, log.Extensions...)
	data = append(data, log.Data...)
	body := data[at+recordHeaderSize:]
	endian.PutUint32(data[at:], uint32(len(body)))
	endian.PutUint32(data[at+4:], crc32.Checksum(body, castagnoli))
	return data
}

// segmentForAppend returns the segment for size bytes from index first, starting a new one if needed.
func (l *diskLog) segmentForAppend(first uint64, size int64) (*segment, error) {
	if n := len(l.segments); n > 0 {
		s := l.segments[n-1]
		if len(s.offsets) == 0 && s.start != first {
			if err := l.remove(n - 1); err != nil { // left over from before a snapshot replaced the log
				return nil, err
			}
		} else if len(s.offsets) == 0 || s.end+size <= l.segmentSize {
			return s, nil
		}
	}
	f, err := l.takeSpare()
	if err != nil {
		return nil, err
	}
	name := filepath.Join(l.dir, fmt.Sprintf("%020d%s", first, segmentSuffix))
	if err := os.Rename(f.Name(), name); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if err := f.Close(); err != nil {
		return nil, err
	}
	if f, err = os.OpenFile(name, os.O_RDWR, 0); err != nil { // under its new name
		return nil, err
	}
	if err := atomicfile.SyncDir(l.dir); err != nil {
		return nil, errors.Join(err, f.Close(), os.Remove(name))
	}
	s := &segment{f: f, start: first, size: l.segmentSize}
	s.loadOnce.Do(func() {}) // marks the offsets as loaded
	l.mu.Lock()
	l.segments = append(l.segments, s)
	l.mu.Unlock()
	if l.readySpares == 0 {
		l.prepareSpare()
	}
	return s, nil
}

// DeleteRange implements [raft.LogStore] for a prefix or a suffix of the log.
func (l *diskLog) DeleteRange(from, to uint64) error {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	if l.first == 0 || from > to || to < l.first || from > l.last {
		return nil
	}
	var err error
	switch {
	case from <= l.first:
		err = l.deletePrefix(to)
	case to >= l.last:
		err = l.deleteSuffix(from)
	default:
		err = fmt.Errorf("the log spans %d to %d, and only a prefix or a suffix can be deleted", l.first, l.last)
	}
	if err != nil {
		return fmt.Errorf("delete logs %d to %d: %w", from, to, err)
	}
	return nil
}

func (l *diskLog) deletePrefix(to uint64) error {
	whole := to >= l.last
	for len(l.segments) > 0 {
		oldestIsCovered := len(l.segments) > 1 && l.segments[1].start <= to+1 // it has no entry after to
		if !whole && !oldestIsCovered {
			break
		}
		if err := l.remove(0); err != nil {
			return err
		}
	}
	l.mu.Lock()
	l.first = to + 1
	if whole {
		l.first, l.last = 0, 0
	}
	l.mu.Unlock()
	return atomicfile.SyncDir(l.dir)
}

func (l *diskLog) deleteSuffix(from uint64) error {
	l.mu.Lock() // lower last first: readers must not see a segment that is being truncated
	l.last = from - 1
	keep := l.find(l.last)
	l.mu.Unlock()
	for len(l.segments) > keep+1 {
		if err := l.remove(len(l.segments) - 1); err != nil {
			return err
		}
	}
	if err := atomicfile.SyncDir(l.dir); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.segments[keep]
	if err := s.load(); err != nil {
		return err
	}
	if n := int(from - s.start); n < len(s.offsets) {
		if err := s.truncate(s.offsets[n], max(l.segmentSize, s.offsets[n])); err != nil {
			return err
		}
		s.offsets = s.offsets[:n]
	}
	return nil
}

// remove deletes the segment at position i. Its file is recycled if a spare is needed.
func (l *diskLog) remove(i int) error {
	s := l.segments[i]
	recycle := l.readySpares < l.wantSpares && s.size == l.segmentSize
	if err := l.unlinkSegment(s, recycle); err != nil {
		return err
	}
	l.mu.Lock()
	l.segments = slices.Delete(slices.Clone(l.segments), i, i+1)
	switch { // under the same lock: readers expect every index from first to last to exist
	case len(l.segments) == 0:
		l.first, l.last = 0, 0
	case l.first != 0:
		l.first = max(l.first, l.segments[0].start)
	}
	l.mu.Unlock()
	if recycle {
		l.recycle(s.f)
	}
	return s.f.Close()
}

// Close closes the files.
func (l *diskLog) Close() error {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	var errs []error
	for _, s := range l.segments {
		errs = append(errs, s.f.Close())
	}
	l.segments = nil
	l.first = 0
	l.last = 0
	return errors.Join(errs...)
}
