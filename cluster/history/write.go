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
	"github.com/troupe-sh/troupe/messages"
)

// magic opens each file and names its version.
const magic = "troupe history 1\n"

// Each block begins with four numbers of four bytes: the lengths of head and body,
// the checksum of these and the head, and that of the body.
const prefixSize = 16

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A file is closed when it has its share of the room or of the time, so that the
// oldest can go alone.
const (
	shares    = 1024
	fileMost  = 1 << 20
	fileLeast = 64 << 10
	timeParts = 7
)

// writeNext writes one block of what waits. Call with the lock held.
func (s *Store) writeNext() error {
	b := s.pending[0]
	if s.o.Room != nil {
		if err := s.room(); err != nil {
			return err
		}
	}
	if s.out == nil || s.outgrown() || b.stepsBack() {
		if err := s.begin(); err != nil {
			return err
		}
	}
	n := b.portion()
	rest := &batch{after: b.after, since: b.since, several: b.several, upTo: b.upTo, until: b.until, changes: slices.Clone(b.changes[n:])}
	head := &messages.HistoryHead{After: b.after, Since: b.since, Gap: b.gap, UpTo: b.upTo, Until: b.until}
	if n < len(b.changes) && b.several { // all of them are needed to know where it stands
		head.UpTo, rest.since = b.after, min(b.since, b.until)
	} else if n < len(b.changes) {
		head.UpTo, head.Until = b.changes[n-1].Seq, millis(b.changes[n-1].Time)
		rest.after, rest.since = head.UpTo, head.Until
	}
	for _, c := range rest.changes {
		rest.bytes += size(c)
	}
	if err := s.write(head, b.changes[:n], b.several); err != nil {
		_ = s.finish()
		return fmt.Errorf("write the history: %w", err)
	}
	if s.losing {
		s.o.Log.Info("history: recording resumed")
		s.losing = false
	}
	if s.pending[0] = rest; n == len(b.changes) {
		s.pending = s.pending[1:]
	}
	s.prune()
	return nil
}

// portion is how many changes go into one block.
func (b *batch) portion() int {
	bytes := 0
	for i, c := range b.changes {
		if i == blockChanges || bytes > blockBytes || i > 0 && !b.several && (b.stepsBack() || c.Time < b.changes[i-1].Time) {
			return i
		}
		bytes += size(c)
	}
	return len(b.changes)
}

// room removes old files until there is room on the disk, or none is left but the
// last.
func (s *Store) room() error {
	for {
		err := s.o.Room()
		if err == nil || len(s.files) < 2 {
			return err
		}
		s.remove()
	}
}

// lose lets go of what waits.
func (s *Store) lose(why error) {
	if !s.losing {
		s.o.Log.Warn("history: cannot record changes", "error", why)
	}
	s.losing = true
	_ = s.finish() // what comes next does not follow on what is in it
	if s.pending = nil; s.last == nil {
		return
	}
	reason, _, _ := strings.Cut(why.Error(), "\n")
	s.pending = []*batch{{after: s.last.Seq(), since: s.until, upTo: s.last.Seq(), until: s.until, gap: reason}}
}

func (s *Store) outgrown() bool {
	f := s.files[len(s.files)-1]
	return f.size > min(max(s.o.Limits.Bytes/shares, fileLeast), fileMost) ||
		time.UnixMilli(s.pending[0].until).Sub(time.UnixMilli(f.earliest)) > s.o.Limits.Age/timeParts
}

// begin opens a new file.
func (s *Store) begin() error {
	if err := s.finish(); err != nil {
		return err
	}
	s.number++
	f := &file{number: s.number, path: filepath.Join(s.o.Dir, fmt.Sprintf(nameFormat, s.number)), size: int64(len(magic))}
	out, err := os.OpenFile(f.path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("write the history: %w", err)
	}
	if _, err := out.WriteString(magic); err != nil {
		return errors.Join(fmt.Errorf("write the history: %w", err), out.Close(), os.Remove(f.path))
	}
	s.out, s.seen, s.hidden = out, map[uint64]struct{}{}, newHider()
	s.files = append(s.files, f)
	return nil
}

// finish closes the file that is being written. One that got no block goes.
func (s *Store) finish() error {
	if s.out == nil {
		return nil
	}
	out := s.out
	s.out, s.seen = nil, nil
	err := out.Close()
	if last := len(s.files) - 1; s.files[last].size == int64(len(magic)) {
		err = errors.Join(err, os.Remove(s.files[last].path))
		s.files = s.files[:last]
	}
	return err
}

// write appends a block. It is not synced: the journal is, and remembers it.
func (s *Store) write(head *messages.HistoryHead, changes []journal.Changed, several bool) error {
	f := s.files[len(s.files)-1]
	packed, err := pack(s.encode(head, changes, several))
	if err != nil {
		return err
	}
	block, err := proto.MarshalOptions{}.MarshalAppend(make([]byte, prefixSize, prefixSize+5*len(head.Marks)+len(packed)+64), head)
	if err != nil {
		return err
	}
	binary.LittleEndian.PutUint32(block, uint32(len(block)-prefixSize))
	binary.LittleEndian.PutUint32(block[4:], uint32(len(packed)))
	binary.LittleEndian.PutUint32(block[8:], crc32.Update(crc32.Checksum(block[:8], castagnoli), castagnoli, block[prefixSize:]))
	binary.LittleEndian.PutUint32(block[12:], crc32.Checksum(packed, castagnoli))
	block = append(block, packed...)
	if _, err := s.out.Write(block); err != nil {
		return errors.Join(err, s.out.Truncate(f.size)) // a part of a block is as good as damage
	}
	if f.size == int64(len(magic)) {
		f.beginWith(head)
	}
	f.size += int64(len(block))
	f.upTo, f.until, f.written = head.UpTo, head.Until, time.Now()
	return nil
}

func pack(block *messages.HistoryBlock) (_ []byte, err error) {
	p := packers.Get().(*packer)
	defer packers.Put(p)
	if p.plain, err = (proto.MarshalOptions{}).MarshalAppend(p.plain[:0], block); err != nil {
		return nil, err
	}
	return p.EncodeAll(p.plain, make([]byte, 0, len(p.plain)/8)), nil
}

type packer struct {
	*zstd.Encoder
	plain []byte
}

var packers = sync.Pool{New: func() any {
	z, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(blockBytes), zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true), zstd.WithEncoderCRC(false))
	if err != nil {
		panic(err) // the options are constants
	}
	return &packer{Encoder: z}
}}

var seed = maphash.MakeSeed()

// encode makes a block of changes, and fills in what the head says of it.
func (s *Store) encode(head *messages.HistoryHead, changes []journal.Changed, several bool) *messages.HistoryBlock {
	b := &messages.HistoryBlock{Records: make([]*messages.HistoryRecord, 0, len(changes))}
	keys, authors := make(map[api.Key]uint32, len(changes)), map[command.Author]uint32{}
	version, at := head.After, head.Since
	records := make([]messages.HistoryRecord, len(changes))
	for i, c := range changes {
		r := &records[i]
		one := cmp.Or(c.New, c.Old)
		number, ok := keys[one.Key]
		if !ok {
			number = uint32(len(keys))
			keys[one.Key] = number
			b.Keys = append(b.Keys, &messages.ObjectKey{Resource: one.Key.Resource, Namespace: one.Key.Namespace, Name: one.Key.Name})
			marks := marksOf(one.Key)
			head.Marks = append(head.Marks, marks[:]...)
		}
		if a, known := c.Author(); known {
			if authors[a] == 0 {
				authors[a] = uint32(len(authors) + 1)
				b.Authors = append(b.Authors, a.Message())
			}
			r.Author = authors[a]
		}
		r.Key, r.Version, r.Time, r.Several = number, int64(c.Seq-version), millis(c.Time)-at, several
		version, at = c.Seq, millis(c.Time)
		s.encodeValues(r, c, maphash.Comparable(seed, one.Key))
		b.Records = append(b.Records, r)
	}
	slices.Sort(head.Marks)
	head.Marks = slices.Compact(head.Marks)
	return b
}

func (s *Store) encodeValues(r *messages.HistoryRecord, c journal.Changed, object uint64) {
	var old []byte
	if c.Old != nil {
		old = s.valueOf(c.Old)
	}
	if _, seen := s.seen[object]; !seen {
		s.seen[object] = struct{}{}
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
	head := common(old, value)
	tail := commonEnd(old[head:], value[head:])
	r.Head, r.Tail, r.New = uint32(head), uint32(tail), value[head:len(value)-tail]
}

// valueOf is what is kept of a record. Of one that cannot be read that is nothing;
// it is shown with its name alone.
func (s *Store) valueOf(r *journal.Record) []byte {
	value, err := s.hidden.value(r)
	if err != nil {
		s.o.Log.Warn("history: cannot decode an object", "object", r.Key.String(), "error", err)
		return []byte{}
	}
	return value
}

const stride = 64 // bytes that are compared at once

// common is how many bytes a and b begin with both.
func common(a, b []byte) (n int) {
	most := min(len(a), len(b))
	for n+stride <= most && string(a[n:n+stride]) == string(b[n:n+stride]) {
		n += stride
	}
	for n < most && a[n] == b[n] {
		n++
	}
	return n
}

// commonEnd is how many bytes a and b end with both.
func commonEnd(a, b []byte) (n int) {
	most := min(len(a), len(b))
	for n+stride <= most && string(a[len(a)-n-stride:len(a)-n]) == string(b[len(b)-n-stride:len(b)-n]) {
		n += stride
	}
	for n < most && a[len(a)-n-1] == b[len(b)-n-1] {
		n++
	}
	return n
}

// marksOf are the hashes by which a block is found that tells of an object, of its
// namespace, or of its kind.
func marksOf(k api.Key) [3]uint32 {
	h := fnv.New32a()
	h.Write([]byte(k.Resource))
	kind := h.Sum32()
	h.Write([]byte("\x00" + k.Namespace))
	namespace := h.Sum32()
	h.Write([]byte("\x00" + k.Name))
	return [3]uint32{kind, namespace, h.Sum32()}
}

// prune removes what is past the limits. Call with the lock held.
func (s *Store) prune() {
	defer s.saveAges()
	total := int64(0)
	for _, f := range slices.Concat(s.unread, s.files) {
		total += f.size
	}
	expired := func(f *file) bool { return time.Since(f.written) > s.o.Limits.Age }
	for len(s.unread) > 0 && (total > s.o.Limits.Bytes || expired(s.unread[0])) {
		total -= s.unread[0].size
		s.delete(s.unread[0])
		s.unread = s.unread[1:]
	}
	for len(s.files) > 1 && (total > s.o.Limits.Bytes || expired(s.files[0])) {
		total -= s.files[0].size
		s.remove()
	}
}

func (s *Store) saveAges() {
	err := s.ages.Save(time.Now(), func(yield func(string, time.Time) bool) {
		for _, f := range slices.Concat(s.unread, s.files) {
			if !yield(f.path, f.written) {
				return
			}
		}
	})
	if err != nil {
		s.o.Log.Warn("history: cannot record the age of the files", "error", err)
	}
}

// remove removes the oldest file.
func (s *Store) remove() {
	s.delete(s.files[0])
	s.files = s.files[1:]
}

// delete removes a file from the disk. Who reads it has it open.
func (s *Store) delete(f *file) {
	if err := os.Remove(f.path); err != nil && !errors.Is(err, os.ErrNotExist) {
		s.o.Log.Warn("history: cannot remove an old file", "error", err)
	}
}
