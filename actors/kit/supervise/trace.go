package supervise

import (
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// traceHeader is the envelope header that carries the trace context between local actors.
const traceHeader = "trace"

// messageSpan is the trace span for the message that an actor is handling.
type messageSpan struct {
	parent      tracing.Context // from the message; zero if it is not traced
	own         tracing.Context // zero until the actor causes further work
	passThrough bool            // set by Follow: propagate another trace, and record no span

	name                  string // set only if traced, like the times below
	enqueuedAt, startedAt time.Duration
}

// ensureContext returns the span's context, creating it on first use. A message that causes no further work
// therefore gets no span.
func (s *messageSpan) ensureContext() tracing.Context {
	if s.own == (tracing.Context{}) {
		s.own = s.parent.Next()
	}
	return s.own
}

// tracingContext wraps an actor's context to propagate traces and to give access to its cell.
type tracingContext struct {
	actor.Context
	cell  *actorCell
	meter *meter // of this context's mailbox; the cell may get a new mailbox later
}

var _ mailbox.Holder = tracingContext{}

// Hold implements [mailbox.Holder]. It registers f so that the actor's status can list its pending timers and
// background calls.
func (w tracingContext) Hold(f mailbox.Flights) {
	w.cell.mu.Lock()
	defer w.cell.mu.Unlock()
	w.cell.flights = append(w.cell.flights, f)
}

// Track implements [tracing.Tracked].
func (w tracingContext) Track() tracing.Track {
	return tracing.Track{Context: w.meter.span.ensureContext(), Who: w.cell.path, Spans: w.cell.tree.options.Spans}
}

// Follow implements [tracing.Tracked].
func (w tracingContext) Follow(c tracing.Context) {
	w.meter.endSpan()
	w.meter.span = messageSpan{parent: c, own: c, passThrough: true}
}

// Send implements [actor.Context].
func (w tracingContext) Send(to *actor.PID, message any) {
	wrapped, _ := w.withTrace(to, message, nil)
	w.Context.Send(to, wrapped)
}

// Request implements [actor.Context].
func (w tracingContext) Request(to *actor.PID, message any) {
	w.RequestWithCustomSender(to, message, w.Self())
}

// RequestWithCustomSender implements [actor.Context].
func (w tracingContext) RequestWithCustomSender(to *actor.PID, message any, from *actor.PID) {
	if wrapped, traced := w.withTrace(to, message, from); traced {
		w.Context.Send(to, wrapped)
		return
	}
	w.Context.RequestWithCustomSender(to, message, from)
}

// Respond implements [actor.Context].
func (w tracingContext) Respond(message any) {
	if to := w.Sender(); to != nil {
		w.Send(to, message)
		return
	}
	w.Context.Respond(message)
}

// withTrace wraps message in an envelope with the current trace context, if there is one and the recipient
// is local. Messages to other nodes carry the trace in their own fields.
func (w tracingContext) withTrace(to *actor.PID, message any, from *actor.PID) (wrapped any, traced bool) {
	s := &w.meter.span
	if !s.parent.Traced() || to == nil || to.Address != w.Self().Address {
		return message, false
	}
	if _, alreadyWrapped := message.(*actor.MessageEnvelope); alreadyWrapped {
		return message, false
	}
	return &actor.MessageEnvelope{Header: map[string]string{traceHeader: s.ensureContext().Binary()}, Message: message, Sender: from}, true
}

// traceOf returns a message's trace context, or the zero value.
func traceOf(e *actor.MessageEnvelope) tracing.Context {
	if len(e.Header) > 0 {
		return tracing.FromBinary(e.Header[traceHeader])
	}
	// The result of a background call has no header, and carries the context itself.
	return mailbox.Because(e.Message)
}

// startSpan starts the span for a message whose trace context is c.
func (m *meter) startSpan(c tracing.Context, name string, enqueuedAt, startedAt time.Duration) {
	m.span = messageSpan{parent: c}
	if c.Traced() {
		m.span.name = name
		m.span.enqueuedAt = enqueuedAt
		m.span.startedAt = startedAt
	}
}

// endSpan records the current span if the message caused further work.
func (m *meter) endSpan() {
	s, r := m.span, m.cell.tree
	m.span = messageSpan{}
	if s.passThrough || !s.own.Traced() || r.options.Spans == nil {
		return
	}
	r.options.Spans.Add(tracing.Span{
		Context: s.own, Parent: s.parent.Span, What: s.name, Who: m.cell.path,
		Begin: r.startTime.Add(s.enqueuedAt), Waited: max(0, s.startedAt-s.enqueuedAt), End: r.startTime.Add(r.clock()),
	})
}
