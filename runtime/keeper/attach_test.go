package keeper_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/runtime/keeper"
	"github.com/troupe-sh/troupe/runtime/logs"
)

// The keeper is the process that copies containers' output to log files, from which an attached client reads. openShim
// (keeper_test.go) writes that output as a container would. startKeeper runs a real keeper and returns its client.
// Follow registers a container's FIFOs and log file (logOf), and Forget collects the remaining output and unregisters
// it.

// attach attaches to a container's output. detach returns the result of Attach.
func attach(t *testing.T, c *keeper.Client, id string) (detach func() error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	attached, done := make(chan struct{}), make(chan error, 1)
	go func() { done <- c.Attach(ctx, id, sync.OnceFunc(func() { close(attached) })) }()
	select {
	case <-attached:
	case err := <-done:
		t.Fatalf("attach: %v", err)
	}
	return func() error {
		cancel()
		return <-done
	}
}

func TestAttachFailsIfTheKeeperStaysDown(t *testing.T) {
	dir := runDir(t)
	c := startKeeper(t, config(dir, discardLog()))
	if err := c.Follow(t.Context(), logOf(dir, "c0")); err != nil {
		t.Fatal(err)
	}
	detach := attach(t, c, "c0")
	if err := c.Close(); err != nil { // so that nothing restarts the keeper
		t.Fatal(err)
	}
	pid, err := keeperPID(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	until(t, func() bool { return syscall.Kill(pid, 0) != nil }, func() string { return "the keeper still runs" })
	if err := detach(); !errors.Is(err, keeper.ErrOutputDamaged) {
		t.Errorf("got %v, want ErrOutputDamaged", err)
	}
}

// Rotation must not delete output that an attached client has not read, so the container's writes block instead. The
// container writes 8 MB into a log of 3 MiB. Each case is one way in which the pause ends.
func TestSlowAttachedReaderPausesTheOutput(t *testing.T) {
	for _, next := range []string{"the reader resumes", "the container exits", "the client detaches"} {
		t.Run(next, func(t *testing.T) {
			dir := runDir(t)
			c := startKeeper(t, config(dir, discardLog()))
			l := logOf(dir, "c0")
			l.MaxSize, l.MaxFiles, l.Stderr = 1<<20, 3, ""
			if err := c.Follow(t.Context(), l); err != nil {
				t.Fatal(err)
			}
			s := openShim(t, l.Stdout)
			client, toClient := io.Pipe()
			defer client.Close()
			begun, ended := make(chan struct{}), make(chan struct{})
			go func() {
				toClient.CloseWithError(logs.Read(t.Context(), l.Path, logs.Options{Follow: true, Begun: begun, Ended: ended, Lossless: true}, toClient))
			}()
			<-begun
			detach := attach(t, c, "c0")

			dump := bytes.Repeat(append(bytes.Repeat([]byte{0xfe}, 998), "\r\n"...), 8000)
			written := 0
			for paused := false; !paused; {
				if err := s.w.SetWriteDeadline(time.Now().Add(200 * time.Millisecond)); err != nil {
					t.Fatal(err)
				}
				n, err := s.w.Write(dump[written:])
				if !errors.Is(err, os.ErrDeadlineExceeded) {
					t.Fatalf("the container's write returned %v, want it to block", err)
				}
				written += n
				files, _ := filepath.Glob(l.Path + "*")
				paused = n == 0 && len(files) == l.MaxFiles
			}
			finish := func() {
				defer close(ended)
				_ = s.w.SetWriteDeadline(time.Time{})
				_, err := s.w.Write(dump[written:])
				s.close()
				if err := errors.Join(err, c.Forget(t.Context(), "c0")); err != nil {
					t.Error(err)
				}
			}
			switch next {
			case "the reader resumes":
				go finish()
			case "the container exits":
				dump = dump[:written]
				finish()
			case "the client detaches":
				if err := detach(); err != nil {
					t.Error(err)
				}
				finish()
				if _, err := io.ReadAll(client); !errors.Is(err, logs.ErrIncomplete) {
					t.Errorf("the overtaken reader got %v, want ErrIncomplete", err)
				}
				return
			}
			got, err := io.ReadAll(client)
			if err := errors.Join(err, detach()); err != nil {
				t.Error(err)
			}
			expectSameBytes(t, "the client's output", got, dump)
		})
	}
}
