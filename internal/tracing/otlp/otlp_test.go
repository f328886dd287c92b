package otlp_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel"
	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"

	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/internal/tracing/otlp"
)

// sink is a collector.
type sink struct {
	collector.UnimplementedTraceServiceServer
	got chan *collector.ExportTraceServiceRequest
}

func (s sink) Export(_ context.Context, m *collector.ExportTraceServiceRequest) (*collector.ExportTraceServiceResponse, error) {
	s.got <- m
	return &collector.ExportTraceServiceResponse{}, nil
}

// The exporter is for node n1 at version v1. A span's Who is the actor, What the message, Why the user, and Waited the
// time in the actor's mailbox, which is exported in microseconds.
func TestACollectorGetsSpans(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, to := grpc.NewServer(), sink{got: make(chan *collector.ExportTraceServiceRequest, 1)}
	collector.RegisterTraceServiceServer(s, to)
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	defer func() {
		s.Stop()
		<-done
	}()
	e, err := otlp.New(t.Context(), "http://"+l.Addr().String(), "n1", "v1", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	first := tracing.Begin()
	begin := time.Unix(1700000000, 0)
	e.Export(tracing.Span{
		Context: first.Next(), Parent: first.Span, Who: "node/pods", What: "pod.Keep", Why: "ann", Error: "no room",
		Begin: begin, Waited: time.Millisecond, End: begin.Add(time.Second), Objects: []string{"pods/a/b"},
	})
	e.Close()
	m := <-to.got
	span := m.ResourceSpans[0].ScopeSpans[0].Spans[0]
	attributes := map[string]string{}
	for _, a := range append(m.ResourceSpans[0].Resource.Attributes, span.Attributes...) {
		attributes[a.Key] = cmp.Or(a.Value.GetStringValue(), strconv.FormatInt(a.Value.GetIntValue(), 10))
	}
	if span.Name != "pod.Keep" || string(span.TraceId) != string(first.Trace[:]) || string(span.ParentSpanId) != string(first.Span[:]) ||
		span.EndTimeUnixNano-span.StartTimeUnixNano != uint64(time.Second) || span.Status.Message != "no room" {
		t.Errorf("the collector's span differs from the exported one: %v", span)
	}
	for key, want := range map[string]string{
		"service.name": "troupe", "host.name": "n1", "troupe.actor": "node/pods", "troupe.mailbox.us": "1000", "user.name": "ann",
	} {
		if attributes[key] != want {
			t.Errorf("%s: %q, want %q", key, attributes[key], want)
		}
	}
}

func TestFailedExportsAreOneWarning(t *testing.T) {
	var log bytes.Buffer
	e, err := otlp.New(t.Context(), "http://127.0.0.1:1", "n1", "v1", slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	for range 3 {
		otel.Handle(errors.New("connection refused")) // as the batch processor reports a failed export
	}
	if got := log.String(); strings.Count(got, "level=WARN") != 1 || !strings.Contains(got, "127.0.0.1:1") || !strings.Contains(got, "connection refused") {
		t.Errorf("want one warning with the collector's address and the cause, got: %s", got)
	}
}
