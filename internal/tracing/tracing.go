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

// Context identifies a trace and a span in it, as in W3C Trace Context. The zero value means not traced.
type Context struct {
	Trace [16]byte
	Span  [8]byte
}

// Traced reports whether c is part of a trace.
func (c Context) Traced() bool { return c.Trace != [16]byte{} }

// Next returns the context of a new span in c's trace.
func (c Context) Next() Context {
	if c.Traced() {
		randomizeID(c.Span[:])
	}
	return c
}

// Begin returns the context of the first span of a new trace.
func Begin() (c Context) {
	randomizeID(c.Trace[:])
	randomizeID(c.Span[:])
	return c
}

// randomizeID fills id with a random value other than zero, which means no ID.
func randomizeID(id []byte) {
	for i := 0; i < len(id); i += 8 {
		n := rand.Uint64() | 1
		for j := range 8 {
			id[i+j] = byte(n >> (8 * j))
		}
	}
}

// Binary encodes c for messages between nodes. It returns "" if c is not traced.
func (c Context) Binary() string {
	if !c.Traced() {
		return ""
	}
	return string(c.Trace[:]) + string(c.Span[:])
}

// FromBinary is the inverse of [Context.Binary]. Invalid input yields the zero Context.
func FromBinary(text string) (c Context) {
	if len(text) == len(c.Trace)+len(c.Span) {
		copy(c.Trace[:], text)
		copy(c.Span[:], text[len(c.Trace):])
	}
	return c
}

// Header encodes c as a "traceparent" header (https://www.w3.org/TR/trace-context/).
func (c Context) Header() string {
	if !c.Traced() {
		return ""
	}
	// Version 00, with the flag "sampled".
	return "00-" + hex.EncodeToString(c.Trace[:]) + "-" + hex.EncodeToString(c.Span[:]) + "-01"
}

// FromHeader parses a "traceparent" header. sampled reports whether the sender records the trace. An invalid
// header is ignored, as the standard requires.
func FromHeader(text string) (c Context, sampled bool) {
	parts := strings.Split(text, "-") // VERSION-TRACE-SPAN-FLAGS, in lowercase hexadecimal
	validVersion := len(parts[0]) == 2 && parts[0] != "ff"
	tooManyFields := parts[0] == "00" && len(parts) > 4 // later versions may add fields
	if len(parts) < 4 || !validVersion || tooManyFields {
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
	const sampledFlag = 1
	return c, flags[0]&sampledFlag != 0
}

// Span is one step of a trace.
type Span struct {
	Context
	Parent [8]byte       // zero for a root span
	What   string        // the name of the request, message or task
	Who    string        // the actor's path, or "api"
	Why    string        // the user, for an API request
	Begin  time.Time     // when the work was requested
	Waited time.Duration // the time spent in a mailbox
	End    time.Time
	// Objects are the keys of the objects that the step wrote, formatted as by api.Key.
	Objects []string
	Error   string
}

// Track is what is needed to record child spans of an actor's current work.
type Track struct {
	Context
	Who   string
	Spans *Recorder
}

// Tracked is the context of an actor whose messages are traced.
type Tracked interface {
	// Track returns the Track of the actor's current work.
	Track() Track
	// Follow attributes the remaining work on the current message to another cause, such as the change that woke the
	// actor.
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

// Into returns a copy of ctx that carries c.
func Into(ctx context.Context, c Context) context.Context {
	return context.WithValue(ctx, contextKey{}, c)
}

// From is the inverse of [Into]: the zero value if it is not traced.
func From(ctx context.Context) Context {
	c, _ := ctx.Value(contextKey{}).(Context)
	return c
}
