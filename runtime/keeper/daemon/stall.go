package daemon

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// While the disk is slow, a container's output waits in its enlarged FIFOs, where it costs the keeper no memory and
// survives the keeper's death.
const (
	stallBufferSize = 1 << 20          // of each FIFO: the most that Linux allows by default
	stallTimeout    = 15 * time.Second // after which a full FIFO loses its older half
	minStall        = time.Second      // a flood of output fills a FIFO during shorter writes, even on a healthy disk
	stallStep       = 50 * time.Millisecond
	recoveryTime    = 5 * time.Second // for a container to catch up after it was blocked
)

var errStalled = fmt.Errorf("the disk stalled for more than %s", stallTimeout)

// logDisk is the state that all containers share for writing their logs.
type logDisk struct {
	buffers   bufferPool
	writes    atomic.Uint64 // how many have returned
	blockedAt sync.Map      // by container ID, the last time at which its full FIFO waited for the disk
}

// blocks reports whether a container waits for the disk to take its output, or just did.
func (d *logDisk) blocks(id string) bool {
	at, ok := d.blockedAt.Load(id)
	return ok && time.Since(at.(time.Time)) < recoveryTime
}

// takeBuffers waits for other containers' writes, which is no stall as long as some of them return.
func (c *container) takeBuffers() *buffers {
	select {
	case b := <-c.disk.buffers:
		return b
	default:
	}
	stop := c.watchStall(c.disk.writes.Load)
	defer stop()
	return <-c.disk.buffers
}

// noProgress is the progress of a single operation on the disk.
func noProgress() uint64 { return 0 }

// watchStall looks after the FIFOs until stop is called. The caller holds c.mu, which holds up all streams. The stall
// is counted from the last change of progress, and in steps, so that a hang of the keeper itself adds only one.
func (c *container) watchStall(progress func() uint64) (stop func()) {
	ended := make(chan struct{})
	timer := time.AfterFunc(stallStep, func() {
		steps := time.NewTicker(stallStep)
		defer steps.Stop()
		seen := progress()
		for stalled := stallStep; ; stalled += stallStep {
			if now := progress(); now != seen {
				seen, stalled = now, 0
			}
			for _, s := range c.streams {
				_ = s.raw.Control(func(fifo uintptr) { s.relieve(fifo, stalled) }) // the FIFO is open until run returns
			}
			select {
			case <-steps.C:
			case <-ended:
				return
			}
		}
	})
	return func() {
		if !timer.Stop() {
			ended <- struct{}{}
		}
	}
}

// relieve makes room in a full FIFO, or records that the container is blocked.
func (s *stream) relieve(fifo uintptr, stalled time.Duration) {
	switch {
	case !s.full():
	case !s.enlarged.Swap(true):
		_, _ = unix.FcntlInt(fifo, unix.F_SETPIPE_SZ, stallBufferSize) // on failure, the buffer is only smaller
	case stalled < minStall:
	case stalled < stallTimeout:
		s.c.disk.blockedAt.Store(s.c.spec.ContainerID, time.Now())
	default:
		s.dropped.Add(dropOlderHalf(int(fifo)))
	}
}

// shrink restores the size of an empty FIFO.
func (s *stream) shrink(fifo uintptr) {
	if s.enlarged.Load() {
		_, err := unix.FcntlInt(fifo, unix.F_SETPIPE_SZ, fillSize)
		s.enlarged.Store(err != nil)
	}
}

// full reports whether a write to the FIFO would block. Its byte count cannot tell, because its pages can be half empty.
func (s *stream) full() bool {
	writer, err := unix.Open(s.fifo.Name(), unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(writer)
	writable, err := unix.Poll([]unix.PollFd{{Fd: int32(writer), Events: unix.POLLOUT}}, 0)
	return err == nil && writable == 0
}

// dropOlderHalf discards half of a FIFO's data and the rest of that line, and returns the number of bytes.
func dropOlderHalf(fifo int) int64 {
	size, _ := unix.IoctlGetInt(fifo, unix.TIOCINQ) // cannot fail for a FIFO
	var buf [4096]byte
	half, dropped := size/2, 0
	for dropped < half+maxLine {
		want := min(max(half-dropped, 1), len(buf)) // single bytes at the end, to stop right after a newline
		n, _ := unix.Read(fifo, buf[:want])
		if n <= 0 {
			break
		}
		dropped += n
		if dropped >= half && buf[n-1] == '\n' {
			break
		}
	}
	return int64(dropped)
}

// markGap logs what was dropped from the FIFO, and must precede the next read. It also drops the journal's
// unfinished line, whose end was lost.
func (s *stream) markGap() {
	for s.dropped.Load() > 0 { // this write can stall too
		s.c.mu.Lock()
		unfinished := s.journal.pending()
		s.c.recordLoss(s.dropped.Swap(0)+unfinished, errStalled)
		s.c.write(s, time.Now(), nil, unfinished)
		s.c.mu.Unlock()
	}
}

// flushBacklog logs what a slow disk has left in the FIFO of a stopped stream.
func (s *stream) flushBacklog(fifo uintptr) {
	for moved := int64(0); moved < stallBufferSize; {
		n, _ := s.journal.fill(int(fifo))
		if n <= 0 {
			return
		}
		moved += n
		s.flush(flushWholeLines)
		s.markGap()
	}
}
