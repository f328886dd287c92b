// Package tracing traces changes across actors and nodes. A trace starts with an API
// request or with an actor's own action. Its [Context] is propagated in messages and in
// the journal's changes. Each step is a [Span], and an agent's [Recorder] keeps the
// most recent spans.
package tracing

import (
	"context"
	"encoding/hex"
	"math/rand/v2"
	"strings"
	"time"
)

// Context says in which trace something happens, and because of which span. The
// zero value: it is not traced. The names are those of W3C's Trace Context.
type Context struct {
	Trace [16]byte
	Span  [8]byte
}

// Traced tells whether c is part of a trace.
func (c Context) Traced() bool { return c.Trace != [16]byte{} }

// Next is the context of a new span because of c.
func (c Context) Next() Context {
	if c.Traced() {
		fill(c.Span[:])
	}
	return c
}

// Begin is the context of the first span of a new trace.
func Begin() (c Context) {
	fill(c.Trace[:])
	fill(c.Span[:])
	return c
}

// fill makes an ID: never zero, which would mean that there is none.
func fill(id []byte) {
	for i := 0; i < len(id); i += 8 {
		n := rand.Uint64() | 1
		for j := range 8 {
			id[i+j] = byte(n >> (8 * j))
		}
	}
}

// Binary is c for messages between machines; "" if it is not traced.
func (c Context) Binary() string {
	if !c.Traced() {
		return ""
	}
	return string(c.Trace[:]) + string(c.Span[:])
}

// FromBinary is the inverse of [Context.Binary]. What is no context is not traced.
func FromBinary(text string) (c Context) {
	if len(text) == len(c.Trace)+len(c.Span) {
		copy(c.Trace[:], text)
		copy(c.Span[:], text[len(c.Trace):])
	}
	return c
}

// Header is c as the value of a header "traceparent" (https://www.w3.org/TR/trace-context/).
func (c Context) Header() string {
	if !c.Traced() {
		return ""
	}
	return "00-" + hex.EncodeToString(c.Trace[:]) + "-" + hex.EncodeToString(c.Span[:]) + "-01"
}

// FromHeader reads a header "traceparent". sampled: who sent it records the trace.
// What is none is ignored, as the standard wants it.
func FromHeader(text string) (c Context, sampled bool) {
	parts := strings.Split(text, "-")
	if len(parts) < 4 || len(parts[0]) != 2 || parts[0] == "ff" || parts[0] == "00" && len(parts) != 4 {
		return Context{}, false
	}
	var version, flags [1]byte
	for i, into := range [][]byte{version[:], c.Trace[:], c.Span[:], flags[:]} {
		if len(parts[i]) != 2*len(into) || strings.ToLower(parts[i]) != parts[i] {
			return Context{}, false
		}
		if _, err := hex.Decode(into, []byte(parts[i])); err != nil {
			return Context{}, false
		}
	}
	if !c.Traced() || c.Span == [8]byte{} {
		return Context{}, false
	}
	return c, flags[0]&1 != 0
}

// Span is one step of a trace.
type Span struct {
	Context
	Parent [8]byte       // zero: none
	What   string        // what was done: a request, a message, a piece of work
	Who    string        // the actor's path, or "api"
	Why    string        // who asked for it, of a request
	Begin  time.Time     // when it was asked for
	Waited time.Duration // of it, in a mailbox
	End    time.Time
	// Objects that it wrote, as api.Key says them.
	Objects []string
	Error   string
}

// Track is where the steps go that follow from what an actor does now.
type Track struct {
	Context
	Who   string
	Spans *Recorder
}

// Tracked is the context of an actor whose messages are traced.
type Tracked interface {
	// Track is that of what the actor does now.
	Track() Track
	// Follow says that what the actor does from now on, with this message, is because
	// of something else: a change that it was woken for.
	Follow(Context)
}

// Follow is [Tracked.Follow] for any actor's context.
func Follow(ctx any, c Context) {
	if t, ok := ctx.(Tracked); ok {
		t.Follow(c)
	}
}

// Of is [Tracked.Track] for any actor's context: the zero value if it is not traced.
func Of(ctx any) Track {
	if t, ok := ctx.(Tracked); ok {
		return t.Track()
	}
	return Track{}
}

type contextKey struct{}

// Into is ctx for what is done as a part of a trace.
func Into(ctx context.Context, c Context) context.Context {
	return context.WithValue(ctx, contextKey{}, c)
}

// From is the inverse of [Into]: the zero value if it is not traced.
func From(ctx context.Context) Context {
	c, _ := ctx.Value(contextKey{}).(Context)
	return c
}
