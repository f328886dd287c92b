package agentapi

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/messages"
)

// maxObjectSpans is how many of an object's latest writes are returned.
const maxObjectSpans = 100

// ListSpans implements [messages.AgentServer].
func (s *Server) ListSpans(_ context.Context, q *messages.ListSpans) (*messages.SpanList, error) {
	var found []tracing.Span
	switch {
	case len(q.GetTrace()) == len(tracing.Context{}.Trace):
		found = s.d.Spans.Of([16]byte(q.Trace))
	case len(q.GetTrace()) > 0:
		return nil, status.Errorf(codes.InvalidArgument, "the trace ID is %d bytes, expected 16", len(q.Trace))
	case q.GetObject() != "":
		found = s.d.Spans.Wrote(q.Object)
		found = found[:min(len(found), maxObjectSpans)]
	default:
		return nil, status.Error(codes.InvalidArgument, "specify a trace or an object")
	}
	l := &messages.SpanList{Spans: make([]*messages.Span, len(found))}
	for i, f := range found {
		l.Spans[i] = &messages.Span{
			Trace: f.Trace[:], Span: f.Span[:], What: f.What, Who: f.Who, Why: f.Why,
			Begin: why.Time(f.Begin), Waited: toDuration(f.Waited), End: why.Time(f.End), Objects: f.Objects, Error: f.Error, Node: s.d.Version.GetNode(),
		}
		if f.Parent != [8]byte{} {
			l.Spans[i].Parent = f.Parent[:]
		}
	}
	return l, nil
}
