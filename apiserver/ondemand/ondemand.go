// Package ondemand starts a component of the API server when the first object that needs it is
// created. Until then the component uses almost no resources.
package ondemand

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/backoff"
)

// Config describes a component.
type Config struct {
	What     string       // the component's name in logs and errors
	Hub      *journal.Hub // this node's replica of the cluster state
	Resource string       // Needed is evaluated again when this resource changes
	Needed   func(*journal.State) bool
	// Begin starts the component, which runs until ctx is done. It returns once all existing objects are served.
	Begin func(ctx context.Context) (http.Handler, error)
	Log   *slog.Logger
}

// Part is a component that starts on demand.
type Part struct {
	config  Config
	ctx     context.Context //nolint:containedctx // the component's lifetime
	cancel  context.CancelFunc
	mu      sync.Mutex
	cursor  *journal.Cursor // watches Resource from Start until the component is needed
	once    sync.Once
	ready   chan struct{} // closed once handler is set
	handler http.Handler
	lastErr atomic.Pointer[error] // the error of the last failed start
}

// New returns a Part that is not yet started.
func New(c Config) *Part {
	p := &Part{config: c, ready: make(chan struct{})}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// Start runs the component as soon as it is needed. Until then, each change of Resource calls Start again.
func (p *Part) Start() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cursor != nil {
		p.cursor.Close()
		p.cursor = nil
	}
	if p.ctx.Err() != nil {
		return
	}
	// The callback blocks the publisher, so check in another goroutine.
	p.cursor = p.config.Hub.Subscribe(p.config.Hub.Seq(), func() { go p.Start() }, p.config.Resource)
	if p.needed() {
		p.cursor.Close()
		p.cursor = nil
		p.once.Do(func() { go p.run() })
	}
}

// Close stops the component. Requests in flight complete.
func (p *Part) Close() {
	p.cancel()
	// Now that the context is cancelled, Start only closes the subscription.
	p.Start()
}

func (p *Part) needed() bool { return p.config.Needed(p.config.Hub.Snapshot()) }

// The backoff between failed starts.
const (
	minRetryDelay = time.Second
	maxRetryDelay = time.Minute
)

func (p *Part) run() {
	for delay := minRetryDelay; ; delay = backoff.Next(delay, minRetryDelay, maxRetryDelay) {
		err := p.tryStart()
		if err == nil || p.ctx.Err() != nil {
			return
		}
		p.lastErr.Store(&err)
		p.config.Log.Error(p.config.What+" is not running, retrying", "in", delay, "error", err)
		select {
		case <-time.After(delay):
		case <-p.ctx.Done():
			return
		}
	}
}

// tryStart starts the component. On failure, it stops whatever the attempt left running.
func (p *Part) tryStart() error {
	ctx, cancel := context.WithCancel(p.ctx)
	h, err := p.config.Begin(ctx)
	if err != nil {
		cancel()
		return err
	}
	context.AfterFunc(p.ctx, cancel) // on success, ctx lives as long as the Part
	p.handler = h
	close(p.ready)
	return nil
}

// startWait is how long a request waits for the component to start.
const startWait = 10 * time.Second

// Wait blocks until the component is ready. It returns immediately if the component is not needed.
func (p *Part) Wait(ctx context.Context) error {
	select {
	case <-p.ready:
		return nil
	default:
	}
	if !p.needed() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	select {
	case <-p.ready:
		return nil
	case <-ctx.Done():
		cause := context.Cause(ctx)
		if failed := p.lastErr.Load(); failed != nil {
			cause = *failed
		}
		return fmt.Errorf("%s has not started yet: %w", p.config.What, cause)
	}
}

// Handler returns the component's handler, or nil if it has not started.
func (p *Part) Handler() http.Handler {
	select {
	case <-p.ready:
		return p.handler
	default:
		return nil
	}
}

const pollInterval = 5 * time.Millisecond

// Begun waits for a post-start hook of a Kubernetes server to finish. checks serves that server's /healthz.
func Begun(ctx context.Context, checks http.Handler, hook string) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		w := &statusRecorder{header: http.Header{}}
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "/healthz/poststarthook/"+hook, http.NoBody)
		if err != nil {
			panic(err) // the URL is built from constants
		}
		checks.ServeHTTP(w, r)
		if w.code == http.StatusOK {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// statusRecorder keeps only the status code of a response.
type statusRecorder struct {
	header http.Header
	code   int
}

// Header implements [http.ResponseWriter].
func (c *statusRecorder) Header() http.Header { return c.header }

// WriteHeader implements [http.ResponseWriter].
func (c *statusRecorder) WriteHeader(code int) { c.code = code }

// Write implements [http.ResponseWriter].
func (c *statusRecorder) Write(b []byte) (int, error) {
	if c.code == 0 {
		c.code = http.StatusOK
	}
	return len(b), nil
}
