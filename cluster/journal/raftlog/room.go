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

// Room says when a disk is too full to write on.
type Room struct {
	Percent uint64 // below this share of the disk what needs more room is refused,
	Most    uint64 // but never while so many bytes are free; 0: the share alone counts
	Reserve uint64 // bytes that the log has for itself then
	// Stat returns the free and all bytes of the disk that dir is on; nil: statfs.
	Stat func(dir string) (free, total uint64, err error)
}

// DefaultRoom is 5 %, of a large disk 1 GiB, and a reserve of 64 MB.
func DefaultRoom() Room {
	return Room{Percent: 5, Most: 1 << 30, Reserve: 64 << 20}
}

// Least is how much of a disk of that many bytes must be free.
func (r Room) Least(total uint64) uint64 {
	least := total / 100 * r.Percent
	if r.Most > 0 {
		least = min(least, r.Most)
	}
	return least
}

// room looks after the disk of dir.
type room struct {
	Room
	dir     string
	left    func() int64    // what the log can take on a full disk
	logged  func() int64    // how much it has taken since the start
	compact chan<- struct{} // asks for a snapshot, which gives the log its room back
	log     *slog.Logger

	mu        sync.Mutex
	low       bool          // and that was logged
	compacted chan struct{} // closed when the snapshot that is asked for or being taken is over; nil: there is none
	tight     bool          // it is begun on a nearly full disk, and leaves little of the log behind
	again     bool          // another one is to follow, because this one is not
	over      time.Time     // when the last tight one was over,
	behind    int64         // and what was logged when it was begun
}

func newRoom(r Room, dir string, left, logged func() int64, compact chan<- struct{}, log *slog.Logger) *room {
	if r.Stat == nil {
		r.Stat = statfs
	}
	return &room{Room: r, dir: dir, left: left, logged: logged, compact: compact, log: log}
}

// compactEvery is how often a snapshot is asked for that gives little room back.
const compactEvery = 10 * time.Second

// check tells whether size bytes may be written; spares, that they must be as
// long as the log has room of its own. Where that is about to come back, wait is
// closed when it is time to ask again.
func (r *room) check(size int, spares bool) (wait <-chan struct{}, err error) {
	free, need, err := r.look()
	if err != nil {
		return nil, fmt.Errorf("%w: cannot determine the free space in %s: %w", journal.ErrNoRoom, r.dir, err)
	}
	if free >= need {
		return nil, nil
	}
	err = fmt.Errorf("%w: %d MB are free on the disk of %s, and %d MB are required: free space on that disk",
		journal.ErrNoRoom, free>>20, r.dir, need>>20)
	if !spares {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	// A quarter of the reserve stays for raft's own records. The snapshot that was
	// being taken may be over since the look.
	if r.left() >= int64(r.Reserve)/4+int64(size) {
		return nil, nil
	}
	r.ask()
	return r.compacted, err
}

// look notes how full the disk is.
func (r *room) look() (free, need uint64, err error) {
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
		r.ask()
	case low && r.left() < int64(r.Reserve)/2:
		r.ask()
	case !low && r.low:
		r.log.Info("journal: the disk has enough free space again; accepting all writes", "dir", r.dir)
	}
	r.low = low
	return free, need, nil
}

// ask has the log compacted, unless that was done a moment ago and little was
// logged since. Call with the lock held.
func (r *room) ask() {
	switch {
	case r.compacted != nil:
		r.again = r.again || !r.tight
	case r.logged()-r.behind >= int64(r.Reserve)/4 || time.Since(r.over) >= compactEvery:
		r.request()
	}
}

func (r *room) request() {
	r.compacted, r.tight = make(chan struct{}), true
	select {
	case r.compact <- struct{}{}:
	default:
	}
}

// compacting notes that a snapshot is begun, and then that it is over.
func (r *room) compacting() (over func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.compacted == nil {
		r.compacted = make(chan struct{})
	}
	r.tight = r.low
	behind := r.logged()
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		close(r.compacted)
		r.compacted = nil
		if r.tight {
			r.over, r.behind = time.Now(), behind
		}
		if r.again {
			r.again = false
			r.request()
		}
	}
}

// isLow tells whether the disk was nearly full when it was looked at last.
func (r *room) isLow() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.low
}

// dropReserve removes the file in which earlier releases held room back: the log
// has its own now.
func dropReserve(dir string) error {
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
