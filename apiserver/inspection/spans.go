package inspection

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/messages"
)

const traceIDSize = 16

// FindSpans implements [messages.InspectionServer]. It collects the spans of a trace or an object from all nodes,
// and removes what the user cannot read.
func (s *Server) FindSpans(ctx context.Context, m *messages.ListSpans) (*messages.SpanList, error) {
	viewer := s.config.Viewer(ctx)
	endCall, err := viewer.BeginCall()
	if err != nil {
		return nil, err
	}
	defer endCall()
	switch {
	case len(m.Trace) == traceIDSize:
		err = viewer.RequireSome("pods")
	case len(m.Trace) == 0 && m.Object != "":
		err = viewer.Require(s.parseKey(m.Object))
	default:
		err = status.Errorf(codes.InvalidArgument, "specify an object or a trace ID of %d bytes", traceIDSize)
	}
	if err != nil {
		return nil, err
	}
	var nodes []string
	for _, node := range s.config.Hub.List("nodes", "") {
		nodes = append(nodes, node.Key.Name)
	}
	responses := queryNodes(ctx, nodes, func(ctx context.Context) (*messages.SpanList, error) {
		return messages.NewAgentClient(s.config.Calls).ListSpans(ctx, m)
	})
	var spans []*messages.Span
	for _, node := range nodes {
		spans = append(spans, responses[node].GetSpans()...)
	}
	if !viewer.Unrestricted() {
		spans = s.visibleSpans(viewer, spans)
	}
	return &messages.SpanList{Spans: spans}, nil
}

// parseKey is the inverse of [api.Key.String]. It also accepts a collection, such as pods/default.
func (s *Server) parseKey(text string) api.Key {
	resource, rest, _ := strings.Cut(text, "/")
	if k := s.config.Hub.Snapshot().KindFor(resource); k == nil || !k.Namespaced {
		return api.Key{Resource: resource, Name: rest}
	}
	namespace, name, _ := strings.Cut(rest, "/")
	return api.Key{Resource: resource, Namespace: namespace, Name: name}
}

// visibleSpans keeps the spans that concern objects that v can read, the spans that led to them,
// and the spans that followed from them without concerning other objects.
func (s *Server) visibleSpans(v *rights.Viewer, spans []*messages.Span) []*messages.Span {
	byID := make(map[string]*messages.Span, len(spans))
	children := map[string][]*messages.Span{}
	concernsHidden := map[*messages.Span]bool{}
	var readableSpans []*messages.Span
	for _, span := range spans {
		byID[string(span.Span)] = span
		children[string(span.Parent)] = append(children[string(span.Parent)], span)
		readable, hidden := s.redactSpan(v, span)
		concernsHidden[span] = hidden
		if readable {
			readableSpans = append(readableSpans, span)
		}
	}
	keep := map[*messages.Span]bool{}
	for _, span := range readableSpans {
		for ancestor := span; ancestor != nil && !keep[ancestor]; ancestor = byID[string(ancestor.Parent)] {
			keep[ancestor] = true
		}
	}
	// Visit the descendants breadth-first.
	for queue := readableSpans; len(queue) > 0; queue = queue[1:] {
		for _, child := range children[string(queue[0].Span)] {
			if !keep[child] && !concernsHidden[child] {
				keep[child] = true
				queue = append(queue, child)
			}
		}
	}
	return slices.DeleteFunc(spans, func(span *messages.Span) bool { return !keep[span] })
}

// redactSpan removes from span what v cannot read. It reports whether the span concerns an object
// that v can read, and whether it concerned one that v cannot.
func (s *Server) redactSpan(v *rights.Viewer, span *messages.Span) (readable, hidden bool) {
	at := span.Begin.AsTime()
	written := len(span.Objects)
	span.Objects = slices.DeleteFunc(span.Objects, func(object string) bool { return !v.CanReadPast(s.parseKey(object), at) })
	hidden = len(span.Objects) < written
	// span.Who is "api" for an API request, whose user is in span.Why. Otherwise it is an actor's path.
	var subjectReadable bool
	if span.Who == "api" { // What is "METHOD TARGET [SUBRESOURCE]"
		method, target, _ := strings.Cut(span.What, " ")
		target, _, _ = strings.Cut(target, " ")
		span.Why = v.UserName(span.Why)
		subjectReadable = v.CanReadPast(s.parseKey(target), at)
		if !subjectReadable {
			span.What = method
			span.Why = ""
			hidden = true
		}
	} else {
		path := span.Who
		span.Who, subjectReadable = v.ActorPath(path, at)
		hidden = hidden || span.Who != path
	}
	if span.Error != "" && (!subjectReadable || hidden) { // a shared actor's error can name any object
		span.Error = "failed"
	}
	return subjectReadable || len(span.Objects) > 0, hidden
}
