package disk

import (
	"io/fs"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/dirwalk"
)

// plain is a directory whose size is not enforced. It serves volumes without a chosen size, and all volumes of
// an agent in a user namespace, which can neither mount an image nor set a quota.
type plain struct {
	root  string
	usage *measuredUsage
}

const (
	measureWait = 50 * time.Millisecond
	// The time between measurements is at least measureBackoff times the duration of the last one.
	measureBackoff = 50
)

// measuredUsage is the result of the last walk through a plain directory.
type measuredUsage struct {
	mu      sync.Mutex
	bytes   int64
	known   bool
	running bool
	next    time.Time
}

func (u *measuredUsage) measure(dir string) {
	began := time.Now()
	var bytes int64
	_ = dirwalk.Unsorted(dir, func(path string, _ fs.DirEntry, err error) error { // files vanish during the walk
		var stat unix.Stat_t
		if err == nil && unix.Lstat(path, &stat) == nil {
			size := stat.Blocks * 512
			if stat.Mode&unix.S_IFMT != unix.S_IFDIR {
				size /= max(int64(stat.Nlink), 1) // each hard link counts for its share
			}
			bytes += size
		}
		return nil
	})
	u.mu.Lock()
	defer u.mu.Unlock()
	u.bytes, u.known = bytes, true
	u.running = false
	u.next = time.Now().Add(measureBackoff * time.Since(began))
}

// refresh starts a measurement if one is due. It waits only briefly, because a walk can take minutes.
func (u *measuredUsage) refresh(dir string) {
	u.mu.Lock()
	due := !u.running && time.Now().After(u.next)
	if due {
		u.running = true
	}
	u.mu.Unlock()
	if !due {
		return
	}
	done := make(chan struct{})
	go func() {
		u.measure(dir)
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(measureWait):
	}
}

func (p plain) used() (int64, bool) {
	p.usage.refresh(p.root)
	p.usage.mu.Lock()
	defer p.usage.mu.Unlock()
	return p.usage.bytes, p.usage.known
}

func (p plain) allocated() int64 {
	n, _ := p.used()
	return n
}

func (p plain) create(int64) error { return os.Mkdir(p.root, 0o700) }

func (plain) mount() error        { return nil }
func (plain) unmount() error      { return nil }
func (plain) grow(int64) error    { return nil }
func (plain) reserve(int64) error { return nil }
func (plain) trim() error         { return nil }
func (plain) remove() error       { return nil }
