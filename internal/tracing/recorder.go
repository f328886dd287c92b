package tracing

import (
	"slices"
	"sync"
	"time"
)

const (
	maxSpans        = 20000 // a few hundred bytes each
	tracesPerSecond = 20    // rate limit of Begin and Spare
	traceBurst      = 200   // burst of that limit
	initialSpans    = 64
)

// Recorder keeps an agent's most recent spans, and passes each to an optional exporter. A nil Recorder records
// nothing.
type Recorder struct {
	now    func() time.Time
	export func(Span)

	mu         sync.Mutex
	spans      []Span  // a ring once it is full
	next       int     // the index of the oldest span, which is overwritten next
	tokens     float64 // a token bucket; each new trace takes one
	refilledAt time.Time
}

// New returns a Recorder. export may be nil, and must not block.
func New(now func() time.Time, export func(Span)) *Recorder {
	return &Recorder{now: now, export: export, tokens: traceBurst, refilledAt: now(), spans: make([]Span, 0, initialSpans)}
}

// Begin starts a trace and returns the context of its first span. Above the rate limit it returns the zero
// Context, so only a sample is traced under load.
func (r *Recorder) Begin() Context { return r.begin(1) }

// Spare is Begin for background work. It leaves half of the burst for clients' requests.
func (r *Recorder) Spare() Context { return r.begin(traceBurst / 2) }

// begin refills the token bucket, and starts a trace if it holds at least minTokens.
func (r *Recorder) begin(minTokens float64) Context {
	if r == nil {
		return Context{}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	refill := now.Sub(r.refilledAt).Seconds() * tracesPerSecond
	r.tokens = min(traceBurst, r.tokens+refill)
	r.refilledAt = now
	if r.tokens < minTokens {
		return Context{}
	}
	r.tokens--
	return Begin()
}

// Add records a finished span.
func (r *Recorder) Add(s Span) {
	if r == nil || !s.Traced() {
		return
	}
	r.mu.Lock()
	if len(r.spans) < maxSpans {
		r.spans = append(r.spans, s)
	} else {
		r.spans[r.next] = s
		r.next = (r.next + 1) % maxSpans
	}
	r.mu.Unlock()
	if r.export != nil {
		r.export(s)
	}
}

// Of returns the spans of a trace, in the order in which they finished.
func (r *Recorder) Of(trace [16]byte) (found []Span) {
	r.each(func(s *Span) {
		if s.Trace == trace {
			found = append(found, *s)
		}
	})
	return found
}

// Wrote returns the spans that wrote an object, most recent first.
func (r *Recorder) Wrote(object string) (found []Span) {
	r.each(func(s *Span) {
		if slices.Contains(s.Objects, object) {
			found = append(found, *s)
		}
	})
	slices.Reverse(found)
	return found
}

func (r *Recorder) each(f func(*Span)) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.spans {
		f(&r.spans[(r.next+i)%len(r.spans)])
	}
}
