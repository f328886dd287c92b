package daemon

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/runtime/keeper"
	"golang.org/x/sys/unix"
)

// container collects the output of one container. Data moves from each FIFO through a write-ahead file (journal)
// to the log, so that the next keeper process can resume without loss.
type container struct {
	spec      keeper.Log
	statePath string // path of its state files, without the extension
	log       *slog.Logger
	disk      *logDisk

	mu        sync.Mutex // guards what follows, and the position in each stream's journal
	file      *logFile
	lostBytes int64 // bytes dropped since the last successful write
	totalLost int64
	lossCause error
	attached  int // number of attached clients

	draining atomic.Int32 // calls of drain in progress
	streams  []*stream
	stopOnce sync.Once
	stopped  chan struct{} // closed when stop has written everything and closed the files
}

// stream is one of a container's FIFOs.
type stream struct {
	c       *container
	name    string
	fifo    *os.File
	raw     syscall.RawConn
	journal *journal
	done    chan struct{} // closed when run has returned

	enlarged atomic.Bool  // the FIFO has grown to stallBufferSize
	dropped  atomic.Int64 // bytes dropped from the FIFO during a stall, and not yet reported

	mu         sync.Mutex
	stop       bool
	eofWaiters []chan<- struct{} // closed at the next EOF on the FIFO
}

// bufferPool limits how many streams are processed concurrently, and thus the memory and threads that heavy
// output can use. Waiting streams are served in order.
type bufferPool chan *buffers

type buffers struct {
	raw  [fillSize + 2*maxLine]byte
	text []byte
}

func newBufferPool(n int) bufferPool {
	pool := make(bufferPool, n)
	for range n {
		pool <- &buffers{}
	}
	return pool
}

// follow opens a container's FIFOs and log and starts copying. It resumes from an earlier keeper's state.
func follow(spec keeper.Log, state string, disk *logDisk, log *slog.Logger) (*container, error) {
	spec.MaxSize = cmp.Or(spec.MaxSize, keeper.DefaultMaxSize)
	spec.MaxFiles = cmp.Or(spec.MaxFiles, keeper.DefaultMaxFiles)
	c := &container{spec: spec, statePath: state, disk: disk, stopped: make(chan struct{}), log: log.With("container", spec.ContainerID)}
	if err := c.open(); err != nil {
		c.close()
		return nil, fmt.Errorf("collect the output of container %s: %w", spec.ContainerID, err)
	}
	for _, s := range c.streams {
		go s.run()
	}
	return c, nil
}

func (c *container) open() error {
	var err error
	if c.file, err = openLog(c.spec.Path, c.spec.MaxSize, c.spec.MaxFiles); err != nil {
		return err
	}
	size := c.file.size
	streamNames := [...]string{"stdout", "stderr"} // in the order of FIFOs
	for i, path := range c.spec.FIFOs() {
		s := &stream{c: c, name: streamNames[i], done: make(chan struct{})}
		if s.fifo, err = openFIFO(path); err != nil {
			return err
		}
		c.streams = append(c.streams, s)
		if s.raw, err = s.fifo.SyscallConn(); err != nil {
			return err
		}
		if s.journal, err = openJournal(c.statePath+"."+s.name, size, c.file.truncate); err != nil {
			return err
		}
	}
	return nil
}

// openFIFO opens the reading end, and makes the FIFO first if it is not there.
func openFIFO(path string) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	if err := unix.Mkfifo(path, 0o600); err != nil && !errors.Is(err, unix.EEXIST) {
		return nil, fmt.Errorf("create FIFO %s: %w", path, err)
	}
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if st, err := f.Stat(); err != nil || st.Mode()&os.ModeNamedPipe == 0 {
		f.Close()
		return nil, fmt.Errorf("%s is not a FIFO", path)
	}
	return f, nil
}

func (c *container) close() {
	c.disk.blockedAt.Delete(c.spec.ContainerID)
	for _, s := range c.streams {
		s.fifo.Close()
		if s.journal != nil {
			s.journal.close()
		}
	}
	if c.file != nil {
		c.file.close()
	}
}

// halt stops reading. Everything stays for the next keeper.
func (c *container) halt() { c.stop(func(*stream) {}) }

// finish stops reading, and writes what is left.
func (c *container) finish() {
	c.stop(func(s *stream) {
		_ = s.raw.Control(s.flushBacklog) // the FIFO is still open
		s.flush(flushAtEOF)
	})
}

// stop ends each stream with a call of last, and closes the files. Further calls only wait for the first.
func (c *container) stop(last func(*stream)) {
	c.stopOnce.Do(func() {
		for _, s := range c.streams {
			s.mu.Lock()
			s.stop = true
			s.mu.Unlock()
			s.wake()
		}
		for _, s := range c.streams {
			<-s.done
			s.markGap()
			last(s)
		}
		c.close()
		close(c.stopped)
	})
}

// drain waits until the FIFOs have no writers and all their data is in the log, or for drainTimeout. It reports
// whether it was still waiting for the disk then, rather than for a process that holds the output open.
func (c *container) drain(ctx context.Context) (backlog bool) {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	c.draining.Add(1)
	defer c.draining.Add(-1)
	var seen []<-chan struct{}
	for _, s := range c.streams {
		ch := make(chan struct{})
		s.mu.Lock()
		s.eofWaiters = append(s.eofWaiters, ch)
		s.mu.Unlock()
		s.wake()
		seen = append(seen, ch)
	}
	for i, ch := range seen {
		select {
		case <-ch:
		case <-c.stopped:
		case <-ctx.Done():
			return c.streams[i].writersClosed() || c.disk.blocks(c.spec.ContainerID)
		}
	}
	return false
}

// writersClosed reports whether the FIFO has lost its last writer.
func (s *stream) writersClosed() (closed bool) {
	_ = s.raw.Control(func(fifo uintptr) { // fails once the stream has stopped
		events, err := unix.Poll([]unix.PollFd{{Fd: int32(fifo)}}, 0) // reports only a hangup
		closed = err == nil && events > 0
	})
	return closed
}

func removeState(state string) error {
	var errs []error
	for _, end := range []string{".json", ".stdout", ".stderr"} {
		if err := os.Remove(state + end); err != nil && !os.IsNotExist(err) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// save persists c.spec for the next keeper.
func (c *container) save() error {
	b, err := json.Marshal(c.spec)
	if err != nil {
		return err
	}
	return atomicfile.Write(c.statePath+".json", b, 0o600)
}

// wake interrupts run's wait for data.
func (s *stream) wake() {
	// A past deadline interrupts the read. Setting it fails only if the file is closed, after run has returned.
	_ = s.fifo.SetReadDeadline(time.Unix(1, 0))
}

// run copies the FIFO to the log until s.stop is set.
func (s *stream) run() {
	defer close(s.done)
	s.flush(flushWholeLines) // data that the previous keeper left in the journal
	limiter := rateLimiter{rate: s.c.spec.Rate}
	for {
		s.awaitClients()
		s.mu.Lock()
		stop := s.stop
		eofWaiters := s.eofWaiters
		s.eofWaiters = nil
		s.mu.Unlock()
		if stop {
			return
		}
		n := s.await(eofWaiters)
		s.flush(flushWholeLines)
		time.Sleep(limiter.delayAfter(n, time.Now()))
	}
}

// await waits for data and moves it into the journal, or returns 0 after wake. It closes eofWaiters if it sees
// EOF, and otherwise requeues them.
func (s *stream) await(eofWaiters []chan<- struct{}) (moved int) {
	// If the callback returns false, Read waits until the FIFO is readable and calls it again.
	err := s.raw.Read(func(fd uintptr) bool {
		for {
			s.markGap()
			n, err := s.journal.fill(int(fd))
			switch {
			case n > 0:
				moved = int(n)
				return true
			case err == unix.EAGAIN:
				s.shrink(fd)
				s.compactIdle()
				return false
			case err != nil:
				if s.discard(int(fd), err) {
					continue
				}
				return false
			}
			// EOF: the FIFO is empty, and its writer has exited or not yet started.
			s.compactIdle()
			s.flush(flushAtEOF)
			for _, ch := range eofWaiters {
				close(ch)
			}
			eofWaiters = nil
			return false
		}
	})
	if len(eofWaiters) > 0 {
		s.mu.Lock()
		s.eofWaiters = append(s.eofWaiters, eofWaiters...)
		s.mu.Unlock()
	}
	if err == nil {
		return moved
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		// The poller has rejected a file that it accepted before, so the keeper cannot continue.
		panic(fmt.Errorf("wait for %s of container %s: %w", s.name, s.c.spec.ContainerID, err))
	}
	_ = s.fifo.SetReadDeadline(time.Time{}) // cannot fail: the FIFO stays open until run returns
	return 0
}

// flush writes the journal's pending data to the log.
func (s *stream) flush(m flushMode) {
	if s.journal.pending() == 0 {
		return
	}
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	b := s.c.takeBuffers()
	defer func() { s.c.disk.buffers <- b }()
	if s.c.attached > 0 {
		m = flushAttached
	}
	for {
		data, err := s.journal.read(b.raw[:])
		if err != nil {
			s.c.recordLoss(s.journal.pending(), err)
			s.journal.head.pos = s.journal.end // skips the unreadable data
			return
		}
		now := time.Now()
		text, used := appendEntries(b.text[:0], now, s.name, data, m)
		b.text = text
		if used == 0 {
			break
		}
		s.c.write(s, now, text, int64(used))
	}
	if err := s.journal.compact(compactThreshold); err != nil {
		s.c.log.Warn("cannot compact the log's write journal", "error", err)
	}
}

// compactIdle shrinks the journal of an idle stream.
func (s *stream) compactIdle() {
	if s.journal.end < idleCompactThreshold {
		return
	}
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	if err := s.journal.compact(idleCompactThreshold); err != nil {
		s.c.log.Warn("cannot compact the log's write journal", "error", err)
	}
}

// write appends text, the entries for the next used bytes of s, to the log. On failure it drops them and
// reports the loss in a later entry, because a full disk must not block a container. The caller holds c.mu.
func (c *container) write(s *stream, now time.Time, text []byte, used int64) {
	stop := c.watchStall(noProgress)
	defer stop()
	defer c.disk.writes.Add(1)
	if c.lostBytes > 0 {
		notice, _ := appendEntries(nil, now, "stderr",
			fmt.Appendf(nil, "troupe-keeper: %d bytes of output lost: %v\n", c.lostBytes, c.lossCause), flushAtEOF)
		text = append(notice, text...)
	}
	// The journal records each write in advance, so that the next keeper can tell from the log's size whether the
	// write completed. A rotation resets that size, so every stream stores its position first.
	err := func() error {
		if c.file.full(len(text)) {
			for _, s := range c.streams {
				if err := s.journal.checkpoint(); err != nil {
					return err
				}
			}
			if err := c.file.rotate(now); err != nil {
				c.log.Warn("cannot rotate the log", "error", err)
			}
		}
		if err := s.journal.beginWrite(c.file.size, int64(len(text)), used); err != nil {
			return err
		}
		return c.file.write(text)
	}()
	if err == nil {
		s.journal.finishWrite()
		c.lostBytes = 0
		return
	}
	c.recordLoss(used, err)
	if err := s.journal.commit(s.journal.head.pos + used); err != nil {
		c.log.Warn("cannot update the log's write journal", "error", err)
	}
}

// recordLoss counts dropped output. The caller holds c.mu.
func (c *container) recordLoss(n int64, why error) {
	if c.lostBytes == 0 {
		c.log.Warn("output lost", "error", why)
	}
	c.lostBytes += n
	c.totalLost += n
	c.lossCause = why
}

// discard drops a chunk from the FIFO when the journal cannot take it. It reports whether to read again.
func (s *stream) discard(fifo int, why error) bool {
	var buf [4096]byte
	n, err := unix.Read(fifo, buf[:])
	if err != nil || n <= 0 {
		return err == unix.EINTR
	}
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	s.c.recordLoss(int64(n), why)
	return true
}
