package daemon

import (
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// clientPollInterval is how often a paused stream checks whether its attached clients have caught up.
const clientPollInterval = 20 * time.Millisecond

// attach turns off line buffering and lets the log's readers pause the container's output, until detach is called.
// detach describes the output that was lost meanwhile, if any.
func (c *container) attach() (detach func() (loss string)) {
	c.mu.Lock()
	c.attached++
	lostBefore := c.totalLost
	c.mu.Unlock()
	for _, s := range c.streams {
		s.wake() // flush a partial line that is already buffered
	}
	return func() string {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.attached--
		if c.totalLost == lostBefore {
			return ""
		}
		return fmt.Sprintf("%d bytes of output lost: %v", c.totalLost-lostBefore, c.lossCause)
	}
}

// awaitClients waits while the next rotation would delete output that an attached client has not read. The
// container blocks once its pipe is full. A drain proceeds: the pause begins with a nearly empty file, which has
// space for the rest of an exited container's output.
func (s *stream) awaitClients() {
	for s.c.clientIsBehind() && s.c.draining.Load() == 0 && !s.stopped() {
		time.Sleep(clientPollInterval)
	}
}

func (s *stream) stopped() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stop
}

// clientIsBehind reports whether an attached client is reading the file that the next rotation deletes.
func (c *container) clientIsBehind() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.attached == 0 {
		return false
	}
	stop := c.watchStall(noProgress)
	defer stop()
	old, _ := c.file.rotated() // without the list, rotate deletes nothing either
	atFileLimit := len(old) > 0 && len(old)+1 >= c.file.maxFiles
	return atFileLimit && isLocked(old[0])
}

// isLocked reports whether a file has a lock, such as that of a lossless read in package logs.
func isLocked(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}
