package agentapi

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/messages"
)

// maxObjectSpans is how many of an object's latest writes are returned.
const maxObjectSpans = 100

// ListSpans implements [messages.AgentServer]. It returns the spans recorded on this node that belong to one trace,
// or that wrote one object.
func (s *Server) ListSpans(_ context.Context, q *messages.ListSpans) (*messages.SpanList, error) {
	var found []tracing.Span
	switch {
	case len(q.GetTrace()) == len(tracing.Context{}.Trace):
		found = s.deps.Spans.Of([16]byte(q.Trace))
	case len(q.GetTrace()) > 0:
		return nil, status.Errorf(codes.InvalidArgument, "the trace ID is %d bytes, expected 16", len(q.Trace))
	case q.GetObject() != "":
		found = s.deps.Spans.Wrote(safetext.Key(q.Object))
		found = found[:min(len(found), maxObjectSpans)]
	default:
		return nil, status.Error(codes.InvalidArgument, "specify a trace or an object")
	}
	l := &messages.SpanList{Spans: make([]*messages.Span, len(found))}
	for i, span := range found {
		l.Spans[i] = &messages.Span{
			Trace: span.Trace[:], Span: span.Span[:], What: span.What, Who: span.Who, Why: span.Why,
			Begin: why.Time(span.Begin), Waited: toDuration(span.Waited), End: why.Time(span.End), Objects: span.Objects, Error: span.Error, Node: s.deps.Version.GetNode(),
		}
		if span.Parent != [8]byte{} {
			l.Spans[i].Parent = span.Parent[:]
		}
	}
	return l, nil
}
