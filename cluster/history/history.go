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

// Limits say how much of the past is kept: a file is deleted when the agent has run for Age
// since writing it, or earlier if the files exceed Bytes.
type Limits struct {
	Age   time.Duration
	Bytes int64
}

// Options are what a Store works with.
type Options struct {
	Dir    string
	Hub    func() *journal.Hub // this server's replica
	Limits Limits
	// Settled is closed when the replica shows all that was committed before this
	// start. Until then it may be behind the files. Nil: it shows that at once.
	Settled <-chan struct{}
	// Room says why nothing may be written now: the disk is nearly full. Old files
	// are removed first. Nil: there is always room.
	Room func() error
	Log  *slog.Logger
}

// Store is the history of one server. Any number of goroutines may use it.
type Store struct {
	o Options

	mu     sync.Mutex
	files  []*file // the oldest first; the last one is being written if out is there
	unread []*file // those that cannot be: they take room until their time is over
	number uint64  // of the newest file that there was, also of one that is not read
	ages   *wallclock.FileAges
	out    *os.File
	seen   map[uint64]struct{} // the objects that out has, by hash
	hidden hider               // for the Secrets in out

	last    *journal.State // as far as was taken; nil: nothing yet
	until   int64          // the time of the last change that was taken, in Unix milliseconds
	pending []*batch       // taken, and not written
	losing  bool           // and that was logged
}

// batch are changes without a gap between them.
type batch struct {
	after   uint64 // the number up to which the changes are others'
	since   int64  // when that was, in Unix milliseconds
	gap     string // why something is not known between what is before and this
	several bool   // each change stands for an unknown number
	upTo    uint64
	until   int64
	changes []journal.Changed
	bytes   int
}

// What is written at once, as long as there is no hurry: the journal remembers
// several times as much.
const (
	blockChanges = 2000
	blockBytes   = 1 << 20
	blockAge     = 10 * time.Minute
)

// Open reads how far the history reaches. Files that are damaged are told of in the
// log, and are no error.
func Open(o Options) (*Store, error) {
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("history: %w", err)
	}
	s := &Store{o: o, ages: wallclock.OpenFileAges(o.Dir, time.Now())}
	var err error
	s.files, s.unread, s.number, err = find(o.Dir, o.Log)
	for _, f := range slices.Concat(s.files, s.unread) {
		f.written = time.Now()
		if info, err := os.Stat(f.path); err == nil {
			f.written = s.ages.Since(info.ModTime())
		}
	}
	s.saveAges()
	return s, err
}

// Limit sets how much is kept from now on.
func (s *Store) Limit(l Limits) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.o.Limits = l
	s.prune()
}

// Size is how many bytes the files have.
func (s *Store) Size() (total int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.files {
		total += f.size
	}
	return total
}

// Take notes what has changed since the last time, and writes it when it is worth
// it. It returns the number of the last change. What cannot be written is given up,
// with a word in the log and in the history: an agent is worth more than that.
func (s *Store) Take() (upTo uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	upTo = s.o.Hub().Seq()
	defer func() {
		if p := recover(); p != nil {
			s.lose(fmt.Errorf("internal error: %v: %s", p, debug.Stack()))
		}
	}()
	s.take()
	if s.last != nil {
		upTo = s.last.Seq()
	}
	for len(s.pending) > 0 {
		b := s.pending[0]
		old := len(b.changes) > 0 && time.Since(time.Unix(0, b.changes[0].Time)).Abs() > blockAge
		if len(s.pending) == 1 && !old && len(b.changes) < blockChanges && b.bytes < blockBytes {
			break
		}
		if err := s.writeNext(); err != nil {
			s.lose(err)
			break
		}
	}
	return upTo
}

// Close writes what is not written.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.take()
	for len(s.pending) > 0 && len(s.pending[0].changes) > 0 {
		if err := s.writeNext(); err != nil {
			return errors.Join(err, s.finish())
		}
	}
	return s.finish()
}

// take reads the journal. Call with the lock held.
func (s *Store) take() {
	settled := s.settled() // asked first: the replica that is read then shows it
	now := s.o.Hub().Snapshot()
	switch {
	case now.Seq() == 0 || now == s.last:
		return
	case s.last == nil:
		s.resume(now, settled)
		return
	case now.Seq() < s.last.Seq(): // what the agent stands on was replaced by an empty one
		return
	}
	changes, err := now.Since(s.last.Seq())
	var b *batch
	if err == nil {
		b = s.batch()
	} else { // journal.ErrGone: it has forgotten some
		b = &batch{after: s.last.Seq(), since: s.until, gap: "the history fell behind the journal", several: true}
		if now.Incarnation() != s.last.Incarnation() {
			b.gap = "the journal was restored or recovered"
		}
		changes = difference(s.last, now)
		s.pending = append(s.pending, b)
	}
	b.add(now, changes)
	s.last, s.until = now, b.until
}

// batch is the one that goes on.
func (s *Store) batch() *batch {
	if n := len(s.pending); n > 0 && !s.pending[n-1].several {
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

// size is about what a change takes: of its objects both may have to be written.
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

// resume goes on where the files end, or with what the journal remembers. A replica
// that has settled and does not show what it has shown before is of another journal.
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
				s.remove()
			}
		}
	}
	changes, err := now.Since(b.after)
	if err != nil { // it was asked a moment ago what it remembers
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

// difference are the changes that lead from one state to another, each object's in
// one, as at the time of the second.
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
	for i := range changes { // there were at least as many numbers between the two
		changes[i].Seq = is.Seq() - uint64(len(changes)-1-i)
	}
	return changes
}

func millis(nanos int64) int64 { return nanos / int64(time.Millisecond) }
