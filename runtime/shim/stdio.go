package shim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// drainTimeout limits the wait for the output of an exited process, which a background process may hold open.
	drainTimeout = 2 * time.Second
	readerWait   = time.Minute            // for a reader to open a FIFO
	reopenEvery  = 100 * time.Millisecond // poll interval for a terminal that no process has open
)

// streams are the FIFOs that containerd names for a process; empty: none.
type streams struct {
	in, out, err string
	terminal     bool
}

// stdio copies between the FIFOs and the process's pipes or terminal. The process does not get the FIFOs
// themselves, because reopening one, as through /dev/stdin, would block without a peer.
type stdio struct {
	terminal      bool
	fifos         [3]*os.File // like the other arrays, indexed by stdin, stdout and stderr
	stdinHolder   *os.File    // prevents EOF on stdin when a client disconnects
	outputHolders []*os.File  // keep output buffered while there is no other reader
	processEnds   [3]*os.File // the process's ends of the pipes
	shimEnds      [3]*os.File // the other ends, or the terminal
	copying       sync.WaitGroup
}

func (s streams) open(ctx context.Context) (_ *stdio, err error) {
	files := &stdio{terminal: s.terminal}
	defer func() {
		if err != nil {
			files.close()
		}
	}()
	for i, path := range []string{s.in, s.out, s.err} {
		mergedIntoTerminal := s.terminal && i == unix.Stderr
		if path == "" || mergedIntoTerminal {
			continue
		}
		if err := files.openFIFO(ctx, i, path); err != nil {
			return nil, err
		}
		if s.terminal {
			continue
		}
		if err := files.openPipe(i); err != nil {
			return nil, err
		}
	}
	return files, nil
}

func (s *stdio) openPipe(i int) error {
	var pipe [2]int
	if err := unix.Pipe2(pipe[:], unix.O_CLOEXEC); err != nil {
		return fmt.Errorf("create a pipe: %w", err)
	}
	shimEnd, processEnd := pipe[0], pipe[1] // the shim reads, and the process writes
	if i == unix.Stdin {
		shimEnd, processEnd = processEnd, shimEnd
	}
	s.shimEnds[i] = pollable(shimEnd, "pipe")
	s.processEnds[i] = os.NewFile(uintptr(processEnd), "pipe")
	return nil
}

func (s *stdio) openFIFO(ctx context.Context, i int, path string) (err error) {
	if i == unix.Stdin {
		if s.fifos[i], err = os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0); err == nil {
			s.stdinHolder, err = os.OpenFile(path, os.O_WRONLY|unix.O_NONBLOCK, 0)
		}
		return err
	}
	// Wait for the reader. If it opened the FIFO after a short process had exited, it would block forever.
	deadline := time.Now().Add(readerWait)
	for {
		s.fifos[i], err = os.OpenFile(path, os.O_WRONLY|unix.O_NONBLOCK, 0)
		noReader := errors.Is(err, unix.ENXIO)
		if !noReader || ctx.Err() != nil || time.Now().After(deadline) {
			break
		}
		time.Sleep(time.Millisecond)
	}
	if err != nil {
		return err
	}
	reader, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
	s.outputHolders = append(s.outputHolders, reader)
	return err
}

// pollable wraps fd for Go's poller, so that waiting uses no thread and Close interrupts it.
func pollable(fd int, name string) *os.File {
	_ = unix.SetNonblock(fd, true) // cannot fail for an open descriptor
	return os.NewFile(uintptr(fd), name)
}

func (s *stdio) attach(console *os.File) {
	s.shimEnds[unix.Stdin], s.shimEnds[unix.Stdout] = console, console
}

// dropOutput discards the output of a failed start attempt.
func (s *stdio) dropOutput() {
	for _, f := range s.shimEnds[unix.Stdout:] {
		_, _ = io.CopyN(io.Discard, f, unread(f)) // at worst it precedes the next attempt's output
	}
}

// copy starts copying for a running process. EOF on stdin hangs up a terminal.
func (s *stdio) copy(ended <-chan struct{}) {
	closeAll(s.processEnds[:]...)
	if from, to := s.fifos[unix.Stdin], s.shimEnds[unix.Stdin]; from != nil {
		go func() {
			if _, err := io.Copy(to, from); err == nil || !s.terminal { // it fails when the process reads no more
				to.Close()
			}
		}()
	}
	for i := unix.Stdout; i <= unix.Stderr; i++ {
		if s.shimEnds[i] != nil {
			s.copying.Go(func() { forward(s.fifos[i], s.shimEnds[i], ended) })
		}
	}
}

// forward copies output until there is no more; without a FIFO it is dropped.
func forward(fifo, from *os.File, ended <-chan struct{}) {
	var to io.Writer = fifo
	if fifo == nil {
		to = io.Discard
	}
	defer closeAll(fifo, from)
	for last := false; ; {
		_, err := io.Copy(to, from)
		// finish sets the deadline. Copy what is already buffered, then stop.
		if errors.Is(err, os.ErrDeadlineExceeded) && from.SetReadDeadline(time.Time{}) == nil {
			_, _ = io.CopyN(to, from, unread(from)) // fails when its reader has left
		}
		// A terminal returns EIO while no process has it open, but one may reopen it.
		if last || !errors.Is(err, unix.EIO) {
			return
		}
		select {
		case <-ended:
			last = true // copy once more, for output written just before the exit
		case <-time.After(reopenEvery):
		}
	}
}

// unread is how many bytes wait in a pipe or terminal.
func unread(f *os.File) int64 {
	var n int
	if raw, err := f.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetInt(int(fd), unix.TIOCINQ) }) // n stays 0 if f is closed
	}
	return int64(n)
}

func (s *stdio) resize(width, height uint32) error {
	if !s.terminal {
		return nil
	}
	return resize(s.shimEnds[unix.Stdout], width, height)
}

// endInput lets stdin reach EOF once all clients have closed it.
func (s *stdio) endInput() { closeAll(s.stdinHolder) }

// finish waits up to drainTimeout for EOF on the output of an exited process. A slow reader still gets what
// was written until then.
func (s *stdio) finish() {
	waitAtMost(&s.copying, drainTimeout)
	for _, f := range s.shimEnds[unix.Stdout:] {
		_ = f.SetReadDeadline(time.Now()) // unless it is closed, or there is none
	}
	closeAll(append(s.outputHolders, s.stdinHolder, s.fifos[unix.Stdin])...)
	if !s.terminal {
		closeAll(s.shimEnds[unix.Stdin])
	}
}

// close closes all files after a failed start.
func (s *stdio) close() {
	for _, files := range [][]*os.File{s.processEnds[:], s.shimEnds[:], s.fifos[:], s.outputHolders, {s.stdinHolder}} {
		closeAll(files...)
	}
}

// closeAll closes files, which may be nil or already closed.
func closeAll(files ...*os.File) {
	for _, f := range files {
		_ = f.Close()
	}
}
