// Package history records the changes to the cluster's objects: the time and author of
// each change, and the object before and after it.
//
// Each server writes its own history from its replica of the journal, asynchronously
// and in blocks. Changes that were not written before a crash are read from the journal
// again. If the journal has already compacted them, the history records a gap and
// continues from the current state.
//
// A file in format version 1 has a header line, followed by compressed
// [messages.HistoryBlock] blocks, each preceded by a [messages.HistoryHead]. Files are
// self-contained: the first change of an object in a file stores the whole object, and
// later changes store deltas. The oldest file can therefore be deleted when it exceeds
// the retention period or the size limit, and a damaged file does not affect the
// others.
//
// The values of Secrets are never recorded.
package history

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

// Limits is the retention policy. A file is deleted when the agent has run for Age since writing it, or
// earlier if the files exceed Bytes.
type Limits struct {
	Age   time.Duration
	Bytes int64
}

// Options configure a Store.
type Options struct {
	Dir    string
	Hub    func() *journal.Hub // this server's replica
	Limits Limits
	// Settled is closed when the replica has everything that was committed before this start. Until then the
	// replica may be behind the files. Nil means that it is already up to date.
	Settled <-chan struct{}
	// Room returns an error if the disk is too full to write. The Store then deletes old files before it gives up.
	// Nil disables the check.
	Room func() error
	Log  *slog.Logger
}

// Store is the history of one server. It is safe for concurrent use.
type Store struct {
	o Options

	mu         sync.Mutex
	files      []*file // oldest first; out, if set, writes the last one
	unreadable []*file // kept, and counted towards the size limit, until they expire
	number     uint64  // the highest file number so far, including unreadable files
	ages       *wallclock.FileAges
	out        *os.File
	seen       map[uint64]struct{} // hashes of the keys already written to out
	redactor   redactor            // for the Secrets in out

	last     *journal.State // the state up to which changes were collected; nil at first
	until    int64          // the time of the last collected change, in Unix milliseconds
	pending  []*batch       // collected but not yet written
	dropping bool           // changes are being dropped, which has been logged
}

// batch is a run of consecutive changes.
type batch struct {
	after   uint64 // the version that precedes the batch
	since   int64  // the time of that version, in Unix milliseconds
	gap     string // why changes before this batch are missing, if any are
	merged  bool   // each change merges an unknown number of changes
	upTo    uint64
	until   int64
	changes []journal.Changed
	bytes   int
}

// Pending changes are written when they reach one of these limits. The journal retains several times as much.
const (
	blockChanges = 2000
	blockBytes   = 1 << 20
	blockAge     = 10 * time.Minute
)

// Open scans the existing files. It logs damaged files instead of returning an error.
func Open(o Options) (*Store, error) {
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("history: %w", err)
	}
	s := &Store{o: o, ages: wallclock.OpenFileAges(o.Dir, time.Now())}
	var err error
	s.files, s.unreadable, s.number, err = scanDir(o.Dir, o.Log)
	for _, f := range slices.Concat(s.files, s.unreadable) {
		f.written = time.Now()
		if info, err := os.Stat(f.path); err == nil {
			f.written = s.ages.Since(info.ModTime())
		}
	}
	s.saveAges()
	return s, err
}

// Limit replaces the retention policy and applies it.
func (s *Store) Limit(l Limits) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.o.Limits = l
	s.prune()
}

// Size returns the total size of the readable files in bytes.
func (s *Store) Size() (total int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.files {
		total += f.size
	}
	return total
}

// Take collects the changes since the last call, writes any block that is due, and returns the last change's
// version. The history must not bring the agent down, so changes that cannot be written are dropped, logged
// and recorded as a gap.
func (s *Store) Take() (upTo uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	upTo = s.o.Hub().Seq()
	defer func() {
		if p := recover(); p != nil {
			s.dropPending(fmt.Errorf("internal error: %v: %s", p, debug.Stack()))
		}
	}()
	s.collect()
	if s.last != nil {
		upTo = s.last.Seq()
	}
	for len(s.pending) > 0 {
		b := s.pending[0]
		old := len(b.changes) > 0 && time.Since(time.Unix(0, b.changes[0].Time)).Abs() > blockAge
		full := len(b.changes) >= blockChanges || b.bytes >= blockBytes
		if len(s.pending) == 1 && !old && !full {
			break
		}
		if err := s.writeNext(); err != nil {
			s.dropPending(err)
			break
		}
	}
	return upTo
}

// Close writes the pending changes and closes the current file.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.collect()
	for len(s.pending) > 0 && len(s.pending[0].changes) > 0 {
		if err := s.writeNext(); err != nil {
			return errors.Join(err, s.closeFile())
		}
	}
	return s.closeFile()
}

// collect adds the journal's new changes to s.pending. The caller holds mu.
func (s *Store) collect() {
	settled := s.settled() // checked first, so that it holds for the snapshot
	now := s.o.Hub().Snapshot()
	switch {
	case now.Seq() == 0 || now == s.last:
		return
	case s.last == nil:
		s.resume(now, settled)
		return
	case now.Seq() < s.last.Seq(): // the replica was replaced by an empty one
		return
	}
	changes, err := now.Since(s.last.Seq())
	var b *batch
	if err == nil {
		b = s.openBatch()
	} else { // journal.ErrGone: some changes were compacted
		b = &batch{after: s.last.Seq(), since: s.until, gap: "the history fell behind the journal", merged: true}
		if now.Incarnation() != s.last.Incarnation() {
			b.gap = "the journal was restored or recovered"
		}
		changes = difference(s.last, now)
		s.pending = append(s.pending, b)
	}
	b.add(now, changes)
	s.last, s.until = now, b.until
}

// openBatch returns the batch for new changes, and starts one if necessary.
func (s *Store) openBatch() *batch {
	if n := len(s.pending); n > 0 && !s.pending[n-1].merged {
		return s.pending[n-1]
	}
	b := &batch{after: s.last.Seq(), since: s.until}
	s.pending = append(s.pending, b)
	return b
}

func (b *batch) add(now *journal.State, changes []journal.Changed) {
	b.upTo, b.until = now.Seq(), b.since
	if b.changes = append(b.changes, changes...); len(b.changes) > 0 {
		b.until = millis(b.changes[len(b.changes)-1].Time)
	}
	for _, c := range changes {
		b.bytes += size(c)
	}
}

// size estimates the bytes that c needs. Both of its objects may have to be written.
func size(c journal.Changed) (n int) {
	for _, r := range []*journal.Record{c.Old, c.New} {
		if r != nil {
			n += len(r.Value)
		}
	}
	return n
}

func (s *Store) settled() bool {
	if s.o.Settled == nil {
		return true
	}
	select {
	case <-s.o.Settled:
		return true
	default:
		return false
	}
}

// resume starts recording where the files end, or else at the journal's oldest retained change. If a settled
// replica is behind the files, they belong to another journal and are deleted.
func (s *Store) resume(now *journal.State, settled bool) {
	b := &batch{after: now.Remembered()}
	if n := len(s.files); n > 0 {
		upTo, until := s.files[n-1].upTo, s.files[n-1].until
		switch {
		case upTo <= now.Seq() && upTo < b.after:
			b.gap = "the history was not being recorded"
		case upTo <= now.Seq():
			b.after, b.since = upTo, until
		case !settled:
			return
		default:
			s.o.Log.Warn("history: the files belong to a different journal; starting a new history", "dir", s.o.Dir)
			for len(s.files) > 0 {
				s.removeOldest()
			}
		}
	}
	changes, err := now.Since(b.after)
	if err != nil { // cannot happen: b.after is within the range that now retains
		panic(fmt.Errorf("history: %w", err))
	}
	if b.since == 0 {
		b.since = millis(now.Time())
		if len(changes) > 0 {
			b.since = millis(changes[0].Time)
		}
	}
	b.add(now, changes)
	s.pending, s.last, s.until = []*batch{b}, now, b.until
}

// difference returns one change for each object that differs between two states, dated at the second state.
func difference(was, is *journal.State) (changes []journal.Changed) {
	for r := range is.All() {
		old, _ := was.Get(r.Key)
		if old == r || old != nil && old.Seq == r.Seq && string(old.Value) == string(r.Value) {
			continue
		}
		changes = append(changes, journal.Changed{Old: old, New: r, Time: is.Time()})
	}
	for r := range was.All() {
		if _, ok := is.Get(r.Key); !ok {
			changes = append(changes, journal.Changed{Old: r, Time: is.Time()})
		}
	}
	for i := range changes { // at least this many versions lie between the two states
		changes[i].Seq = is.Seq() - uint64(len(changes)-1-i)
	}
	return changes
}

func millis(nanos int64) int64 { return nanos / int64(time.Millisecond) }
