package mailbox

import (
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/internal/tracing"
)

// maxSpanDuration keeps long-running calls, such as watches, out of traces.
const maxSpanDuration = 10 * time.Minute

// workSpan is the trace span of a background call.
type workSpan struct {
	tracing.Context
	parent tracing.Track
}

// startSpan gives the background call f a child span if the actor's current message is traced.
func (f *flight) startSpan(ctx actor.Context) {
	if t := tracing.Of(ctx); t.Traced() {
		f.span = &workSpan{t.Next(), t}
	}
}

// endSpan records the span of a finished call.
func (f *flight) endSpan(now time.Time) {
	if now.Sub(f.since) > maxSpanDuration {
		f.span = nil
		return
	}
	what := f.callName()
	if f.name == "" && f.message != nil { // the result's type is more descriptive than the source location
		what = typeName(f.message)
	}
	s := tracing.Span{Context: f.span.Context, Parent: f.span.parent.Span, What: what, Who: f.span.parent.Who, Begin: f.since, End: now}
	if f.panicked != nil {
		s.Error = f.panicked.Error()
	}
	f.span.parent.Spans.Add(s)
}

// Because returns the trace context of a background call's result, or the zero value for other messages.
func Because(message any) tracing.Context {
	if f, ok := message.(*flight); ok && f.span != nil {
		return f.span.Context
	}
	return tracing.Context{}
}
