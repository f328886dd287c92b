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
// earlier if the files exceed Bytes. A large namespace then loses its oldest changes first.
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
	options Options

	mu             sync.Mutex
	files          []*file             // oldest first; out, if set, writes the last one
	unreadable     []*file             // kept, and counted towards the size limit, until they expire
	lastFileNumber uint64              // the highest file number so far, including unreadable files
	ages           *wallclock.FileAges // how long the agent has run since each file was written
	out            *os.File
	syncedUpTo     uint64              // the version up to which Sync has made the files durable
	writtenKeys    map[uint64]struct{} // hashes of the keys already written to out
	redactor       redactor            // for the Secrets in out
	views          map[*view]struct{}  // of the running queries

	collected *journal.State // the state up to which changes were collected; nil at first
	until     int64          // the time of the last collected change, in Unix milliseconds
	pending   []*batch       // collected but not yet written
	dropping  bool           // changes are being dropped, which has been logged
}

// batch is a run of consecutive changes.
type batch struct {
	after   uint64 // the version that precedes the batch
	since   int64  // the time of that version, in Unix milliseconds
	gap     string // why changes before this batch are missing, if any are
	merged  bool   // each change merges an unknown number of changes
	upTo    uint64 // the batch's last version
	until   int64  // the time of that version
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
	s := &Store{options: o, ages: wallclock.OpenFileAges(o.Dir, time.Now()), views: map[*view]struct{}{}}
	if err := recoverRewrites(o.Dir); err != nil {
		o.Log.Warn("history: cannot recover an interrupted rewrite", "error", err)
	}
	var err error
	s.files, s.unreadable, s.lastFileNumber, err = scanDir(o.Dir, o.Log)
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
	s.options.Limits = l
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
	return s.take(0)
}

// Sync makes the changes up to seq durable, so that the journal need not retain them. It returns false if
// recording has not begun. Like Take, it drops changes that cannot be written.
func (s *Store) Sync(seq uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.take(seq)
	if s.out != nil && s.syncedUpTo < seq {
		if err := s.syncFile(s.out); err != nil {
			s.dropPending(err)
		} else {
			s.syncedUpTo = max(seq, s.files[len(s.files)-1].upTo)
		}
	}
	return s.collected != nil
}

// take implements Take. The changes up to dueSeq are due whatever their age. The caller holds mu.
func (s *Store) take(dueSeq uint64) (upTo uint64) {
	upTo = s.options.Hub().Seq()
	defer func() {
		if p := recover(); p != nil {
			s.dropPending(fmt.Errorf("internal error: %v: %s", p, debug.Stack()))
		}
	}()
	s.collect()
	if s.collected != nil {
		upTo = s.collected.Seq()
	}
	for len(s.pending) > 0 {
		b := s.pending[0]
		old := len(b.changes) > 0 && time.Since(time.Unix(0, b.changes[0].Time)).Abs() > blockAge
		full := len(b.changes) >= blockChanges || b.bytes >= blockBytes
		requested := len(b.changes) > 0 && b.changes[0].Seq <= dueSeq
		due := old || full || requested
		if len(s.pending) == 1 && !due {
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
	state := s.options.Hub().Snapshot()
	switch {
	case state.Seq() == 0 || state == s.collected:
		return
	case s.collected == nil:
		s.resume(state, settled)
		return
	case state.Seq() < s.collected.Seq(): // the replica was replaced by an empty one
		return
	}
	changes, err := state.Since(s.collected.Seq())
	var b *batch
	if err == nil {
		b = s.openBatch()
	} else { // journal.ErrGone: some changes were compacted
		b = &batch{after: s.collected.Seq(), since: s.until, gap: "the history fell behind the journal", merged: true}
		if state.Incarnation() != s.collected.Incarnation() {
			b.gap = "the journal was restored or recovered"
		}
		changes = difference(s.collected, state)
		s.pending = append(s.pending, b)
	}
	b.add(state, changes)
	s.collected = state
	s.until = b.until
}

// openBatch returns the batch for new changes, and starts one if necessary.
func (s *Store) openBatch() *batch {
	if n := len(s.pending); n > 0 && !s.pending[n-1].merged {
		return s.pending[n-1]
	}
	b := &batch{after: s.collected.Seq(), since: s.until}
	s.pending = append(s.pending, b)
	return b
}

func (b *batch) add(now *journal.State, changes []journal.Changed) {
	b.upTo = now.Seq()
	b.until = b.since
	b.changes = append(b.changes, changes...)
	if len(b.changes) > 0 {
		b.until = millis(b.changes[len(b.changes)-1].Time)
	}
	for _, c := range changes {
		b.bytes += changeSize(c)
	}
}

// changeSize estimates the bytes that c needs. Both of its objects may have to be written.
func changeSize(c journal.Changed) (n int) {
	for _, r := range []*journal.Record{c.Old, c.New} {
		if r != nil {
			n += len(r.Value)
		}
	}
	return n
}

func (s *Store) settled() bool {
	if s.options.Settled == nil {
		return true
	}
	select {
	case <-s.options.Settled:
		return true
	default:
		return false
	}
}

// resume starts recording where the files end, or else at the journal's oldest retained change. If a settled
// replica is behind the files, they belong to another journal and are deleted.
func (s *Store) resume(state *journal.State, settled bool) {
	b := &batch{after: state.Remembered()} // the journal retains the changes after this version
	if n := len(s.files); n > 0 {
		upTo, until := s.files[n-1].upTo, s.files[n-1].until
		switch {
		case upTo <= state.Seq() && upTo < b.after:
			b.gap = "the history was not being recorded"
		case upTo <= state.Seq():
			b.after, b.since = upTo, until
		case !settled:
			return // the replica may still catch up; the next collect tries again
		default:
			s.options.Log.Warn("history: the files belong to a different journal; starting a new history", "dir", s.options.Dir)
			for len(s.files) > 0 {
				s.removeOldest()
			}
		}
	}
	changes, err := state.Since(b.after)
	if err != nil { // cannot happen: b.after is within the range that state retains
		panic(fmt.Errorf("history: %w", err))
	}
	if b.since == 0 {
		b.since = millis(state.Time())
		if len(changes) > 0 {
			b.since = millis(changes[0].Time)
		}
	}
	b.add(state, changes)
	s.pending = []*batch{b}
	s.collected = state
	s.until = b.until
}

// difference returns one change for each object that differs between two states, dated at the second state.
func difference(before, after *journal.State) (changes []journal.Changed) {
	for r := range after.All() {
		old, _ := before.Get(r.Key)
		sameVersion := old != nil && old.Seq == r.Seq
		if old == r || sameVersion && string(old.Value) == string(r.Value) {
			continue
		}
		changes = append(changes, journal.Changed{Old: old, New: r, Time: after.Time()})
	}
	for r := range before.All() {
		if _, ok := after.Get(r.Key); !ok {
			changes = append(changes, journal.Changed{Old: r, Time: after.Time()})
		}
	}
	// Number the changes consecutively, ending at after.Seq(). At least as many versions lie between the states.
	for i := range changes {
		changes[i].Seq = after.Seq() - uint64(len(changes)-1-i)
	}
	return changes
}

func millis(nanos int64) int64 { return nanos / int64(time.Millisecond) }
