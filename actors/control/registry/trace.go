package registry

import (
	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// The span names of commits.
const (
	writeSpanName  = "writes"
	statusSpanName = "reports" // the commit contains only status updates
)

// recordSpan records the tracing span of the batch's request i if it is a traced commit. tracing.Follow sets
// the trace context of the messages sent next, so that the reply continues the request's trace.
func (r *Registry) recordSpan(ctx actor.Context, b *batch, i int) {
	req := b.requests[i]
	tracing.Follow(ctx, req.trace)
	// Only a traced commit has receivedAt.
	if req.receivedAt.IsZero() {
		return
	}
	commitSpan := b.spans[req.commit]
	if !commitSpan.Traced() {
		return // a duplicate of an earlier commit
	}
	s := spanOf(req.commit, b.replies[i].(*command.Committed))
	s.Context, s.Parent = commitSpan, req.trace.Span
	s.Who = ctx.Self().Id
	s.Begin, s.End = req.receivedAt, r.work.Now()
	tracing.Of(ctx).Spans.Add(s)
	tracing.Follow(ctx, commitSpan)
}

const maxSpanError = 1000 // bytes; an agent keeps thousands of spans

// spanOf returns a span with the commit's written objects and its last error.
func spanOf(c *command.Commit, reply *command.Committed) (s tracing.Span) {
	s.What = statusSpanName
	for _, change := range c.Changes {
		if change.Op != command.Status {
			s.What = writeSpanName
		}
	}
	if reply.Err != nil { // nothing was written, and there are no results
		s.Error = safetext.Line(reply.Err.Error(), maxSpanError)
		return s
	}
	for i, change := range c.Changes {
		result := reply.Results[i]
		if result.Err != nil {
			s.Error = safetext.Line(result.Err.Error(), maxSpanError)
			continue
		}
		key := change.Key
		if result.Object != nil {
			key.Name = result.Object.GetName()
		}
		s.Objects = append(s.Objects, safetext.Key(key.String()))
	}
	return s
}
