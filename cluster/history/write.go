package history

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"hash/maphash"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/messages"
)

// magic is the header line of each file, with the format version.
const magic = "troupe history 1\n"

// prefixSize is the length of the sizes and checksums before a block's head; see "Format" in doc.go.
const prefixSize = 16

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A file is rotated when it reaches a fraction of the size limit or the retention period, so that pruning can
// proceed in small steps.
const (
	filesPerSizeLimit = 1024
	maxFileSize       = 1 << 20
	minFileSize       = 64 << 10
	filesPerRetention = 7
)

// writeNext writes one block of pending changes. The caller holds mu.
func (s *Store) writeNext() error {
	b := s.pending[0]
	if s.options.Room != nil {
		if err := s.freeSpace(); err != nil {
			return err
		}
	}
	if s.out == nil || s.shouldRotate() || b.startsWithClockStep() {
		if err := s.rotateFile(); err != nil {
			return err
		}
	}
	// The block takes the first n changes, and rest stays pending. A batch covers the versions in (after, upTo],
	// whose times are since and until. It is merged if the history fell behind the journal's compaction: each of
	// its changes then stands for an unknown number of changes to one object.
	n := b.nextBlockLen()
	rest := &batch{after: b.after, since: b.since, merged: b.merged, upTo: b.upTo, until: b.until, changes: slices.Clone(b.changes[n:])}
	head := &messages.HistoryHead{After: b.after, Since: b.since, Gap: b.gap, UpTo: b.upTo, Until: b.until}
	if n < len(b.changes) && b.merged { // merged changes advance the version only when all are written
		head.UpTo = b.after
		rest.since = min(b.since, b.until)
	} else if n < len(b.changes) {
		head.UpTo = b.changes[n-1].Seq
		head.Until = millis(b.changes[n-1].Time)
		rest.after = head.UpTo
		rest.since = head.Until
	}
	for _, c := range rest.changes {
		rest.bytes += changeSize(c)
	}
	if err := s.write(head, b.changes[:n], b.merged); err != nil {
		_ = s.closeFile()
		return fmt.Errorf("write the history: %w", err)
	}
	if s.dropping {
		s.options.Log.Info("history: recording resumed")
		s.dropping = false
	}
	s.pending[0] = rest
	if n == len(b.changes) {
		s.pending = s.pending[1:]
	}
	s.prune()
	return nil
}

// nextBlockLen returns how many of b's changes go into the next block.
func (b *batch) nextBlockLen() int {
	bytes := 0
	for i, c := range b.changes {
		full := i == blockChanges || bytes > blockBytes
		clockSetBack := i > 0 && (b.startsWithClockStep() || c.Time < b.changes[i-1].Time)
		if full || clockSetBack && !b.merged {
			return i
		}
		bytes += changeSize(c)
	}
	return len(b.changes)
}

// freeSpace deletes old files until the disk has enough free space, or only the newest is left.
func (s *Store) freeSpace() error {
	for {
		err := s.options.Room()
		if err == nil || len(s.files) < 2 {
			return err
		}
		s.removeOldest()
	}
}

// dropPending discards the pending changes and records a gap.
func (s *Store) dropPending(why error) {
	if !s.dropping {
		s.options.Log.Warn("history: cannot record changes", "error", why)
	}
	s.dropping = true
	_ = s.closeFile() // later deltas would not apply to this file's objects
	s.pending = nil
	if s.collected == nil {
		return
	}
	reason, _, _ := strings.Cut(why.Error(), "\n")
	s.pending = []*batch{{after: s.collected.Seq(), since: s.until, upTo: s.collected.Seq(), until: s.until, gap: reason}}
}

func (s *Store) shouldRotate() bool {
	f := s.files[len(s.files)-1]
	span := time.UnixMilli(s.pending[0].until).Sub(time.UnixMilli(f.earliest))
	return f.size > s.rotationSize() || span > s.options.Limits.Age/filesPerRetention
}

func (s *Store) rotationSize() int64 {
	return min(max(s.options.Limits.Bytes/filesPerSizeLimit, minFileSize), maxFileSize)
}

// rotateFile closes the current file and opens a new one.
func (s *Store) rotateFile() error {
	if err := s.closeFile(); err != nil {
		return err
	}
	s.lastFileNumber++
	f := &file{number: s.lastFileNumber, path: filepath.Join(s.options.Dir, fmt.Sprintf(nameFormat, s.lastFileNumber)), size: int64(len(magic)), usage: map[string]int64{}}
	out, err := os.OpenFile(f.path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("write the history: %w", err)
	}
	if _, err := out.WriteString(magic); err != nil {
		return errors.Join(fmt.Errorf("write the history: %w", err), out.Close(), os.Remove(f.path))
	}
	s.out = out
	s.writtenKeys = map[uint64]struct{}{}
	s.redactor = newRedactor()
	s.files = append(s.files, f)
	return nil
}

// closeFile syncs and closes the current file, and deletes it if it has no block.
func (s *Store) closeFile() error {
	if s.out == nil {
		return nil
	}
	out := s.out
	s.out, s.writtenKeys = nil, nil
	err := errors.Join(s.syncFile(out), out.Close())
	if last := len(s.files) - 1; s.files[last].size == int64(len(magic)) {
		err = errors.Join(err, os.Remove(s.files[last].path))
		s.files = s.files[:last]
	}
	return err
}

// syncFile makes out and its directory entry durable.
func (s *Store) syncFile(out *os.File) error {
	return errors.Join(out.Sync(), atomicfile.SyncDir(s.options.Dir))
}

// write appends a block. It does not sync, because the changes can be read from the journal after a crash.
func (s *Store) write(head *messages.HistoryHead, changes []journal.Changed, merged bool) error {
	f := s.files[len(s.files)-1]
	records := s.encode(head, changes, merged)
	block, err := frameBlock(head, records)
	if err != nil {
		return err
	}
	if _, err := s.out.Write(block); err != nil {
		return errors.Join(err, s.out.Truncate(f.size)) // a partial block would corrupt the file
	}
	if f.size == int64(len(magic)) { // the file's first block
		f.beginWith(head)
	}
	f.size += int64(len(block))
	f.addUsage(records, len(block))
	f.upTo = head.UpTo
	f.until = head.Until
	f.written = time.Now()
	return nil
}

// frameBlock returns a block as it is stored.
func frameBlock(head *messages.HistoryHead, records *messages.HistoryBlock) ([]byte, error) {
	packed, err := compressBlock(records)
	if err != nil {
		return nil, err
	}
	capacity := prefixSize + 5*len(head.Marks) + len(packed) + 64 // a generous estimate: each hash takes 4 bytes
	block, err := proto.MarshalOptions{}.MarshalAppend(make([]byte, prefixSize, capacity), head)
	if err != nil {
		return nil, err
	}
	binary.LittleEndian.PutUint32(block, uint32(len(block)-prefixSize))
	binary.LittleEndian.PutUint32(block[4:], uint32(len(packed)))
	binary.LittleEndian.PutUint32(block[8:], crc32.Update(crc32.Checksum(block[:8], castagnoli), castagnoli, block[prefixSize:]))
	binary.LittleEndian.PutUint32(block[12:], crc32.Checksum(packed, castagnoli))
	return append(block, packed...), nil
}

func compressBlock(block *messages.HistoryBlock) (_ []byte, err error) {
	p := compressors.Get().(*compressor)
	defer compressors.Put(p)
	if p.plain, err = (proto.MarshalOptions{}).MarshalAppend(p.plain[:0], block); err != nil {
		return nil, err
	}
	return p.EncodeAll(p.plain, make([]byte, 0, len(p.plain)/8)), nil
}

type compressor struct {
	*zstd.Encoder
	plain []byte
}

var compressors = sync.Pool{New: func() any {
	z, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(blockBytes), zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true), zstd.WithEncoderCRC(false))
	if err != nil {
		panic(err) // the options are constants
	}
	return &compressor{Encoder: z}
}}

var seed = maphash.MakeSeed()

// encode builds a block's body from changes, and sets head.Marks.
func (s *Store) encode(head *messages.HistoryHead, changes []journal.Changed, merged bool) *messages.HistoryBlock {
	b := &messages.HistoryBlock{Records: make([]*messages.HistoryRecord, 0, len(changes))}
	keys := make(map[api.Key]uint32, len(changes))
	authors := map[command.Author]uint32{}
	version, at := head.After, head.Since
	records := make([]messages.HistoryRecord, len(changes))
	for i, c := range changes {
		r := &records[i]
		stored := cmp.Or(c.New, c.Old)
		number, ok := keys[stored.Key]
		if !ok {
			number = uint32(len(keys))
			keys[stored.Key] = number
			b.Keys = append(b.Keys, &messages.ObjectKey{Resource: stored.Key.Resource, Namespace: stored.Key.Namespace, Name: stored.Key.Name})
			marks := indexHashes(stored.Key)
			head.Marks = append(head.Marks, marks[:]...)
		}
		if a, known := c.Author(); known {
			if authors[a] == 0 {
				authors[a] = uint32(len(authors) + 1)
				b.Authors = append(b.Authors, a.Message())
			}
			r.Author = authors[a]
		}
		r.Key = number
		r.Version = int64(c.Seq - version)
		r.Time = millis(c.Time) - at
		r.Several = merged
		version, at = c.Seq, millis(c.Time)
		s.encodeValues(r, c, maphash.Comparable(seed, stored.Key))
		b.Records = append(b.Records, r)
	}
	slices.Sort(head.Marks)
	head.Marks = slices.Compact(head.Marks)
	return b
}

// encodeValues stores c's new value as a delta: the bytes between the prefix and the suffix that it shares
// with the old value. An object's first record in a file also stores the old value.
func (s *Store) encodeValues(r *messages.HistoryRecord, c journal.Changed, keyHash uint64) {
	var old []byte
	if c.Old != nil {
		old = s.valueOf(c.Old)
	}
	if _, seen := s.writtenKeys[keyHash]; !seen {
		s.writtenKeys[keyHash] = struct{}{}
		r.First = true
		if c.Old != nil {
			r.Old, r.OldVersion = old, c.Old.Seq
		}
	}
	if c.New == nil {
		r.Deleted = true
		return
	}
	value := s.valueOf(c.New)
	head := commonPrefixLen(old, value)
	tail := commonSuffixLen(old[head:], value[head:])
	r.Head = uint32(head)
	r.Tail = uint32(tail)
	r.New = value[head : len(value)-tail]
}

// valueOf returns the bytes to store for r. They are empty for an unreadable object, which is then shown by
// name only.
func (s *Store) valueOf(r *journal.Record) []byte {
	value, err := s.redactor.value(r)
	if err != nil {
		s.options.Log.Warn("history: cannot decode an object", "object", r.Key.String(), "error", err)
		return []byte{}
	}
	return value
}

const stride = 64 // bytes compared per step

// commonPrefixLen returns the length of the common prefix of a and b.
func commonPrefixLen(a, b []byte) (n int) {
	most := min(len(a), len(b))
	for n+stride <= most && string(a[n:n+stride]) == string(b[n:n+stride]) {
		n += stride
	}
	for n < most && a[n] == b[n] {
		n++
	}
	return n
}

// commonSuffixLen returns the length of the common suffix of a and b.
func commonSuffixLen(a, b []byte) (n int) {
	most := min(len(a), len(b))
	for n+stride <= most && string(a[len(a)-n-stride:len(a)-n]) == string(b[len(b)-n-stride:len(b)-n]) {
		n += stride
	}
	for n < most && a[len(a)-n-1] == b[len(b)-n-1] {
		n++
	}
	return n
}

// indexHashes returns hashes of k's resource, of its resource and namespace, and of all of k. A block's head lists
// them, so that queries can skip the block.
func indexHashes(k api.Key) [3]uint32 {
	h := fnv.New32a()
	h.Write([]byte(k.Resource))
	kind := h.Sum32()
	h.Write([]byte("\x00" + k.Namespace))
	namespace := h.Sum32()
	h.Write([]byte("\x00" + k.Name))
	return [3]uint32{kind, namespace, h.Sum32()}
}

// prune deletes changes until the files are within the limits, but see excessDivisor. The caller holds mu.
func (s *Store) prune() {
	defer s.saveAges()
	total := s.totalSize()
	expired := func(f *file) bool { return time.Since(f.written) > s.options.Limits.Age }
	for len(s.unreadable) > 0 && (total > s.options.Limits.Bytes || expired(s.unreadable[0])) {
		total -= s.unreadable[0].size
		s.delete(s.unreadable[0])
		s.unreadable = s.unreadable[1:]
	}
	for steps := 0; len(s.files) > 1 && (total > s.options.Limits.Bytes || expired(s.files[0])); steps++ {
		outOfSteps := steps >= maxEvictionSteps
		smallExcess := total-s.options.Limits.Bytes <= s.options.Limits.Bytes/excessDivisor
		if outOfSteps && smallExcess && !expired(s.files[0]) {
			return // the next prune continues
		}
		if outOfSteps || expired(s.files[0]) || !s.evictionStep() {
			s.removeOldest()
		}
		total = s.totalSize()
	}
}

func (s *Store) totalSize() (total int64) {
	for _, f := range slices.Concat(s.unreadable, s.files) {
		total += f.size
	}
	return total
}

func (s *Store) saveAges() {
	err := s.ages.Save(time.Now(), func(yield func(string, time.Time) bool) {
		for _, f := range slices.Concat(s.unreadable, s.files) {
			if !yield(f.path, f.written) {
				return
			}
		}
	})
	if err != nil {
		s.options.Log.Warn("history: cannot record the age of the files", "error", err)
	}
}

// removeOldest deletes the oldest readable file.
func (s *Store) removeOldest() {
	s.delete(s.files[0])
	s.files = s.files[1:]
}

// delete unlinks a file. Readers that have it open are unaffected.
func (s *Store) delete(f *file) {
	if err := os.Remove(f.path); err != nil && !errors.Is(err, os.ErrNotExist) {
		s.options.Log.Warn("history: cannot remove an old file", "error", err)
	}
}
