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
)

// Config is what a Part is.
type Config struct {
	What     string // it is, for people
	Hub      *journal.Hub
	Resource string // of the objects that it is for
	Needed   func(*journal.State) bool
	// Begin starts it, to end with ctx. It returns once all is served that there was.
	Begin func(ctx context.Context) (http.Handler, error)
	Log   *slog.Logger
}

// Part is one that may be at work.
type Part struct {
	config  Config
	ctx     context.Context //nolint:containedctx // the part's life
	cancel  context.CancelFunc
	mu      sync.Mutex
	cursor  *journal.Cursor // tells of the first object; nil: it has, or nothing has begun
	once    sync.Once
	ready   chan struct{} // closed once handler stands
	handler http.Handler
	failed  atomic.Pointer[error] // why it does not run, while it is tried again
}

// New returns a part of which nothing runs.
func New(c Config) *Part {
	p := &Part{config: c, ready: make(chan struct{})}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p
}

// Start lets it run as soon as it is needed.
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
	// Whoever publishes the change waits for this call, so the look at it is another's.
	p.cursor = p.config.Hub.Subscribe(p.config.Hub.Seq(), func() { go p.Start() }, p.config.Resource)
	if p.needed() {
		p.cursor.Close()
		p.cursor = nil
		p.once.Do(func() { go p.run() })
	}
}

// Close ends what it started. Requests under way get their answers.
func (p *Part) Close() {
	p.cancel()
	p.Start()
}

func (p *Part) needed() bool { return p.config.Needed(p.config.Hub.Snapshot()) }

// How long it rests before it is tried again.
const (
	restMin = time.Second
	restMax = time.Minute
)

func (p *Part) run() {
	for rest := restMin; ; rest = min(2*rest, restMax) {
		err := p.try()
		if err == nil || p.ctx.Err() != nil {
			return
		}
		p.failed.Store(&err)
		p.config.Log.Error(p.config.What+" is not running, retrying", "in", rest, "error", err)
		select {
		case <-time.After(rest):
		case <-p.ctx.Done():
			return
		}
	}
}

// try begins it; what a failed beginning has left running ends.
func (p *Part) try() error {
	ctx, cancel := context.WithCancel(p.ctx)
	h, err := p.config.Begin(ctx)
	if err != nil {
		cancel()
		return err
	}
	context.AfterFunc(p.ctx, cancel)
	p.handler = h
	close(p.ready)
	return nil
}

// startWait is how long a request waits for the part to begin.
const startWait = 10 * time.Second

// Wait returns once what there is for the part is served. At once, if that is nothing.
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
		why := context.Cause(ctx)
		if failed := p.failed.Load(); failed != nil {
			why = *failed
		}
		return fmt.Errorf("%s has not started yet: %w", p.config.What, why)
	}
}

// Handler is the part's own; nil: it does not run.
func (p *Part) Handler() http.Handler {
	select {
	case <-p.ready:
		return p.handler
	default:
		return nil
	}
}

const listAgain = 5 * time.Millisecond

// Begun waits until one of the hooks of Kubernetes' servers has done what it does at the
// start. checks answers for their health.
func Begun(ctx context.Context, checks http.Handler, hook string) error {
	tick := time.NewTicker(listAgain)
	defer tick.Stop()
	for {
		w := &code{header: http.Header{}}
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "/healthz/poststarthook/"+hook, http.NoBody)
		if err != nil {
			panic(err) // a constant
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

// code is an answer of which only the code matters.
type code struct {
	header http.Header
	code   int
}

// Header implements [http.ResponseWriter].
func (c *code) Header() http.Header { return c.header }

// WriteHeader implements [http.ResponseWriter].
func (c *code) WriteHeader(is int) { c.code = is }

// Write implements [http.ResponseWriter].
func (c *code) Write(b []byte) (int, error) {
	if c.code == 0 {
		c.code = http.StatusOK
	}
	return len(b), nil
}
