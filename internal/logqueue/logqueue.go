// Package logqueue keeps a stalled disk from blocking every goroutine that logs.
package logqueue

import (
	"bytes"
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

const (
	capacity = 1024 // records
	maxWait  = 100 * time.Millisecond
)

// record is one log entry: the data of one Write.
type record struct {
	text    []byte
	written chan struct{} // closed once drain has written text
}

type writer struct {
	queue   chan record
	pending atomic.Int64 // records that are queued or being written
	dropped atomic.Int64
}

// New returns a writer for a slog handler, for the life of the process. A write normally waits
// for out, so that a crash loses no record. While out is slow, records are queued, and dropped
// once the queue is full.
func New(out io.Writer) io.Writer {
	w := &writer{queue: make(chan record, capacity)}
	go w.drain(out)
	return w
}

// Write implements [io.Writer].
func (w *writer) Write(text []byte) (int, error) {
	pending := w.pending.Add(1)
	if pending > capacity {
		w.dropped.Add(1)
		w.pending.Add(-1)
		return len(text), nil
	}
	r := record{bytes.Clone(text), make(chan struct{})}
	w.queue <- r
	if pending == 1 { // wait only if there is no backlog
		select {
		case <-r.written:
		case <-time.After(maxWait):
		}
	}
	return len(text), nil
}

func (w *writer) drain(out io.Writer) {
	for r := range w.queue {
		_, _ = out.Write(r.text) // there is no other place to report an error
		if len(w.queue) == 0 && w.dropped.Load() > 0 {
			fmt.Fprintf(out, "time=%s level=WARN msg=\"dropped log records while the log was stalled\" count=%d\n", time.Now().Format(time.RFC3339), w.dropped.Swap(0))
		}
		w.pending.Add(-1)
		close(r.written)
	}
}
