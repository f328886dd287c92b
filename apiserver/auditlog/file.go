package auditlog

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
	"gopkg.in/natefinch/lumberjack.v2"
	"k8s.io/apiserver/pkg/apis/audit"
	auditv1 "k8s.io/apiserver/pkg/apis/audit/v1"
	sink "k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/plugin/pkg/audit/buffered"
	jsonlog "k8s.io/apiserver/plugin/pkg/audit/log"
)

// File configures the log file. A full file is rotated to a name with a timestamp.
type File struct {
	Path       string
	MaxSize    int // megabytes
	MaxAge     int // days to keep a rotated file; 0: forever
	MaxBackups int // rotated files to keep; 0: all
}

const (
	maxQueuedBytes = 16 << 20 // further events are dropped
	eventSize      = 1 << 10  // estimate for an event without its bodies
	closeWait      = 2 * time.Second
	reportInterval = time.Minute
)

// file is an open log file with its write queue.
type file struct {
	File
	queue       sink.Backend
	stop        chan struct{} // closed to drain and stop the queue
	out         io.WriteCloser
	torn        bool // the last line is incomplete
	log         *slog.Logger
	queuedBytes atomic.Int64

	mu         sync.Mutex
	lost       int
	lastErr    error
	reportedAt time.Time
}

func open(f File, log *slog.Logger) (*file, error) {
	if err := os.MkdirAll(filepath.Dir(f.Path), 0o755); err != nil {
		return nil, fmt.Errorf("audit log: %w", err)
	}
	// With O_NONBLOCK, a pipe without a reader fails instead of blocking.
	probe, err := os.OpenFile(f.Path, os.O_CREATE|os.O_WRONLY|os.O_APPEND|unix.O_NONBLOCK, 0o600)
	if err != nil {
		return nil, fmt.Errorf("audit log: %w", err)
	}
	if err := probe.Close(); err != nil {
		return nil, fmt.Errorf("audit log: %w", err)
	}
	return startWriter(f, &lumberjack.Logger{Filename: f.Path, MaxSize: f.MaxSize, MaxAge: f.MaxAge, MaxBackups: f.MaxBackups}, log), nil
}

func startWriter(f File, out io.WriteCloser, log *slog.Logger) *file {
	w := &file{File: f, stop: make(chan struct{}), out: out, log: log}
	w.queue = buffered.NewBackend(
		accountingBackend{jsonlog.NewBackend(w, jsonlog.FormatJson, auditv1.SchemeGroupVersion), w},
		buffered.BatchConfig{BufferSize: maxQueuedBytes/eventSize + 1, MaxBatchSize: 1})
	_ = w.queue.Run(w.stop) // which never fails
	return w
}

// estimateSize estimates the memory of a queued event.
func estimateSize(e *audit.Event) int64 {
	n := eventSize
	if e.RequestObject != nil {
		n += len(e.RequestObject.Raw)
	}
	if e.ResponseObject != nil {
		n += len(e.ResponseObject.Raw)
	}
	return int64(n)
}

func (f *file) enqueue(e *audit.Event) {
	if f.queuedBytes.Load() >= maxQueuedBytes {
		f.recordLoss(fmt.Errorf("the write queue is full (%d MiB)", maxQueuedBytes>>20))
		return
	}
	f.queuedBytes.Add(estimateSize(e))
	f.queue.ProcessEvents(e)
}

// accountingBackend subtracts processed events from file.queuedBytes.
type accountingBackend struct {
	sink.Backend
	f *file
}

// ProcessEvents implements [sink.Sink].
func (w accountingBackend) ProcessEvents(events ...*audit.Event) bool {
	done := w.Backend.ProcessEvents(events...)
	for _, e := range events {
		w.f.queuedBytes.Add(-estimateSize(e))
	}
	return done
}

// Write implements [io.Writer] for one event. It never fails: Kubernetes would write
// each event that is lost into the agent's log.
func (f *file) Write(line []byte) (int, error) {
	whole := line
	if f.torn {
		whole = append([]byte{'\n'}, line...)
	}
	n, err := f.out.Write(whole)
	if err != nil {
		f.torn = f.torn || n > 0
		f.recordLoss(err)
		return len(line), nil
	}
	f.torn = false
	f.reportLost(false)
	return len(line), nil
}

func (f *file) recordLoss(cause error) {
	f.mu.Lock()
	f.lost++
	f.lastErr = cause
	f.mu.Unlock()
	f.reportLost(false)
}

// reportLost logs the number of lost events, at most once per reportInterval unless the file is closing.
func (f *file) reportLost(closing bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lost == 0 {
		return
	}
	if !closing && time.Since(f.reportedAt) < reportInterval {
		return
	}
	f.log.Error("audit events lost", "count", f.lost, "file", f.Path, "error", f.lastErr)
	f.lost, f.reportedAt = 0, time.Now()
}

// close flushes the queue, waiting at most closeWait.
func (f *file) close() {
	close(f.stop)
	done := make(chan struct{})
	go func() {
		defer close(done)
		f.queue.Shutdown()
		if err := f.out.Close(); err != nil {
			f.recordLoss(err)
		}
	}()
	select {
	case <-done:
	case <-time.After(closeWait):
		f.recordLoss(fmt.Errorf("%d KiB were still unwritten at shutdown", f.queuedBytes.Load()>>10))
	}
	f.reportLost(true)
}
