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

// File is where events go, and how long they are kept: a file that is full is put
// aside under its name with the time.
type File struct {
	Path       string
	MaxSize    int // megabytes
	MaxAge     int // days that a file put aside is kept; 0: forever
	MaxBackups int // how many of them are kept; 0: all
}

const (
	most      = 16 << 20 // bytes that wait to be written; what comes then is lost
	eventSize = 1 << 10  // of an event without what it is about
	closeWait = 2 * time.Second
	sayEvery  = time.Minute
)

// file is a File at work, with the queue before it.
type file struct {
	File
	queue   sink.Backend
	end     chan struct{} // closed: what waits is written, and nothing more comes
	out     io.WriteCloser
	torn    bool // the last line is not whole
	log     *slog.Logger
	waiting atomic.Int64

	mu   sync.Mutex
	lost int
	why  error
	said time.Time
}

func open(f File, log *slog.Logger) (*file, error) {
	if err := os.MkdirAll(filepath.Dir(f.Path), 0o755); err != nil {
		return nil, fmt.Errorf("audit log: %w", err)
	}
	// No waiting: a pipe that nobody reads is an error.
	try, err := os.OpenFile(f.Path, os.O_CREATE|os.O_WRONLY|os.O_APPEND|unix.O_NONBLOCK, 0o600)
	if err != nil {
		return nil, fmt.Errorf("audit log: %w", err)
	}
	if err := try.Close(); err != nil {
		return nil, fmt.Errorf("audit log: %w", err)
	}
	return begin(f, &lumberjack.Logger{Filename: f.Path, MaxSize: f.MaxSize, MaxAge: f.MaxAge, MaxBackups: f.MaxBackups}, log), nil
}

func begin(f File, out io.WriteCloser, log *slog.Logger) *file {
	w := &file{File: f, end: make(chan struct{}), out: out, log: log}
	w.queue = buffered.NewBackend(
		written{jsonlog.NewBackend(w, jsonlog.FormatJson, auditv1.SchemeGroupVersion), w},
		buffered.BatchConfig{BufferSize: most/eventSize + 1, MaxBatchSize: 1})
	_ = w.queue.Run(w.end) // which never fails
	return w
}

// size is about what an event takes while it waits.
func size(e *audit.Event) int64 {
	n := eventSize
	if e.RequestObject != nil {
		n += len(e.RequestObject.Raw)
	}
	if e.ResponseObject != nil {
		n += len(e.ResponseObject.Raw)
	}
	return int64(n)
}

func (f *file) add(e *audit.Event) {
	if f.waiting.Load() >= most {
		f.lose(fmt.Errorf("the write queue is full (%d MiB)", most>>20))
		return
	}
	f.waiting.Add(size(e))
	f.queue.ProcessEvents(e)
}

// written takes off what no longer waits.
type written struct {
	sink.Backend
	f *file
}

// ProcessEvents implements [sink.Sink].
func (w written) ProcessEvents(events ...*audit.Event) bool {
	done := w.Backend.ProcessEvents(events...)
	for _, e := range events {
		w.f.waiting.Add(-size(e))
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
		f.lose(err)
		return len(line), nil
	}
	f.torn = false
	f.say(false)
	return len(line), nil
}

func (f *file) lose(why error) {
	f.mu.Lock()
	f.lost++
	f.why = why
	f.mu.Unlock()
	f.say(false)
}

// say tells of what was lost, once in a while and at the end.
func (f *file) say(last bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lost == 0 || !last && time.Since(f.said) < sayEvery {
		return
	}
	f.log.Error("audit events lost", "count", f.lost, "file", f.Path, "error", f.why)
	f.lost, f.said = 0, time.Now()
}

// close waits a little for what is still to be written.
func (f *file) close() {
	close(f.end)
	done := make(chan struct{})
	go func() {
		defer close(done)
		f.queue.Shutdown()
		if err := f.out.Close(); err != nil {
			f.lose(err)
		}
	}()
	select {
	case <-done:
	case <-time.After(closeWait):
		f.lose(fmt.Errorf("%d KiB were still unwritten at shutdown", f.waiting.Load()>>10))
	}
	f.say(true)
}
