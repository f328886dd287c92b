package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// On a nearly full disk the journal accepts only vital writes: deletions and other essential changes (see
// journal.Entry.Vital). They go into the reserve, which consists of preallocated log segments. A
// compaction refills the reserve by taking a snapshot and recycling old segments.

// Room holds the free space thresholds below which the journal accepts only vital writes.
type Room struct {
	Percent uint64 // required free space, as a percentage of the disk
	Most    uint64 // cap on the required free space in bytes; 0 for no cap
	Reserve uint64 // bytes that the log preallocates for vital writes
	// Stat returns the free and total bytes of dir's file system. The default uses statfs.
	Stat func(dir string) (free, total uint64, err error)
}

// DefaultRoom requires 5% free space, at most 1 GiB, and reserves 64 MB.
func DefaultRoom() Room {
	return Room{Percent: 5, Most: 1 << 30, Reserve: 64 << 20}
}

// Least returns the free bytes required on a disk of the given size.
func (r Room) Least(total uint64) uint64 {
	least := total / 100 * r.Percent
	if r.Most > 0 {
		least = min(least, r.Most)
	}
	return least
}

// spaceMonitor admits writes according to free disk space, and requests compactions when it is low.
type spaceMonitor struct {
	Room
	dir         string
	reserveLeft func() int64    // unused bytes that the log has preallocated
	loggedBytes func() int64    // since startup
	compact     chan<- struct{} // requests a snapshot, after which log segments are recycled
	log         *slog.Logger

	mu                 sync.Mutex
	low                bool          // result of the last refresh
	compactionDone     chan struct{} // closed when the pending compaction ends; nil if there is none
	aggressive         bool          // that compaction started on low space, so it retains few entries
	compactAgain       bool          // the pending compaction is not aggressive, so another must follow
	lastAggressive     time.Time     // when the last aggressive compaction ended
	loggedAtAggressive int64         // loggedBytes when it started
}

func newSpaceMonitor(r Room, dir string, reserveLeft, loggedBytes func() int64, compact chan<- struct{}, log *slog.Logger) *spaceMonitor {
	if r.Stat == nil {
		r.Stat = statfs
	}
	return &spaceMonitor{Room: r, dir: dir, reserveLeft: reserveLeft, loggedBytes: loggedBytes, compact: compact, log: log}
}

// minCompactInterval rate-limits compactions that would free little space.
const minCompactInterval = 10 * time.Second

// check returns an error if size bytes must not be written. Vital writes are admitted while the log's
// reserve lasts. If a compaction is about to refill it, wait is closed when the caller should retry.
func (r *spaceMonitor) check(size int, vital bool) (wait <-chan struct{}, err error) {
	free, need, err := r.refresh()
	if err != nil {
		return nil, fmt.Errorf("%w: cannot determine the free space in %s: %w", journal.ErrNoRoom, r.dir, err)
	}
	if free >= need {
		return nil, nil
	}
	err = fmt.Errorf("%w: %d MB are free on the disk of %s, and %d MB are required: free space on that disk",
		journal.ErrNoRoom, free>>20, r.dir, need>>20)
	if !vital {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	// A quarter of the reserve is kept for Raft's own entries. A compaction may have ended since refresh.
	if r.reserveLeft() >= int64(r.Reserve)/4+int64(size) {
		return nil, nil
	}
	r.maybeCompact()
	return r.compactionDone, err
}

// refresh measures the free space, updates r.low and requests a compaction if needed.
func (r *spaceMonitor) refresh() (free, need uint64, err error) {
	free, total, err := r.Stat(r.dir)
	if err != nil {
		return 0, 0, err
	}
	need = r.Least(total)
	r.mu.Lock()
	defer r.mu.Unlock()
	low := free < need
	switch {
	case low && !r.low:
		r.log.Warn("journal: the disk is nearly full; accepting only writes that need no additional space",
			"dir", r.dir, "free_bytes", free, "needed_bytes", need)
		r.maybeCompact()
	case low && r.reserveLeft() < int64(r.Reserve)/2:
		r.maybeCompact()
	case !low && r.low:
		r.log.Info("journal: the disk has enough free space again; accepting all writes", "dir", r.dir)
	}
	r.low = low
	return free, need, nil
}

// maybeCompact requests a compaction, unless one ran recently and little was logged since. The caller
// holds r.mu.
func (r *spaceMonitor) maybeCompact() {
	switch {
	case r.compactionDone != nil:
		r.compactAgain = r.compactAgain || !r.aggressive
	case r.loggedBytes()-r.loggedAtAggressive >= int64(r.Reserve)/4 || time.Since(r.lastAggressive) >= minCompactInterval:
		r.requestCompaction()
	}
}

func (r *spaceMonitor) requestCompaction() {
	r.compactionDone = make(chan struct{})
	r.aggressive = true
	select {
	case r.compact <- struct{}{}:
	default:
	}
}

// beginCompaction records the start of a compaction. Call done when it ends.
func (r *spaceMonitor) beginCompaction() (done func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.compactionDone == nil {
		r.compactionDone = make(chan struct{})
	}
	r.aggressive = r.low
	loggedAtStart := r.loggedBytes()
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		close(r.compactionDone)
		r.compactionDone = nil
		if r.aggressive {
			r.lastAggressive = time.Now()
			r.loggedAtAggressive = loggedAtStart
		}
		if r.compactAgain {
			r.compactAgain = false
			r.requestCompaction()
		}
	}
}

// isLow reports whether the disk was nearly full at the last refresh.
func (r *spaceMonitor) isLow() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.low
}

// removeLegacyReserve deletes the file with which earlier releases reserved space.
func removeLegacyReserve(dir string) error {
	if err := os.Remove(filepath.Join(dir, "reserve")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func statfs(dir string) (free, total uint64, err error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return 0, 0, err
	}
	return s.Bavail * uint64(s.Bsize), s.Blocks * uint64(s.Bsize), nil
}
