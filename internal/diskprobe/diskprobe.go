// Package diskprobe tests whether a file system accepts durable writes, without blocking the
// caller on a disk that has stalled.
package diskprobe

import (
	"errors"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// interval is the time between the probes of a healthy disk.
const interval = 5 * time.Second

// failures are the errors of a broken disk or file system. Others, such as a full disk or a lack
// of file descriptors, do not count.
var failures = []unix.Errno{unix.EIO, unix.EROFS, unix.EUCLEAN, unix.EBADMSG, unix.ESTALE, unix.ENOTCONN, unix.ENODEV, unix.ENXIO}

// Prober runs at most one probe at a time.
type Prober struct {
	write func() error

	mu      sync.Mutex
	started time.Time
	done    chan struct{} // of the running probe; nil if there is none
	err     error         // of the last finished probe
}

// New returns a Prober that probes by calling write, usually [Write].
func New(write func() error) *Prober { return &Prober{write: write} }

// Write overwrites the first byte of an existing file, and syncs it.
func Write(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|unix.O_DSYNC, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.Write([]byte{0})
	return err
}

// Status returns how long the running probe has taken, and the failure that the last probe
// found. It starts the next probe if that is due.
func (p *Prober) Status() (pending time.Duration, failure error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.done != nil {
		return time.Since(p.started), p.err
	}
	if p.err != nil || time.Since(p.started) >= interval {
		p.start()
	}
	return 0, p.err
}

// Responds reports whether a new probe finishes in time and finds no failure. It is false
// while an earlier probe is still running.
func (p *Prober) Responds(timeout time.Duration) bool {
	p.mu.Lock()
	if p.done != nil {
		p.mu.Unlock()
		return false
	}
	p.start()
	done := p.done
	p.mu.Unlock()
	select {
	case <-done:
	case <-time.After(timeout):
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err == nil
}

// start runs a probe in the background. The caller must hold p.mu.
func (p *Prober) start() {
	p.started, p.done = time.Now(), make(chan struct{})
	go func() {
		err := p.write()
		if errno, _ := errors.AsType[unix.Errno](err); !slices.Contains(failures, errno) {
			err = nil
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		close(p.done)
		p.done, p.err = nil, err
	}()
}
