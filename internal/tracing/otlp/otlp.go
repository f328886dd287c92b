// Package otlp exports trace spans to a collector with the OpenTelemetry protocol
// (OTLP).
package otlp

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/sdk/instrumentation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	semconv "go.opentelemetry.io/otel/semconv/v1.39.0"
	"go.opentelemetry.io/otel/trace"
	"golang.org/x/time/rate"

	"github.com/troupe-sh/troupe/internal/tracing"
)

// Exporter sends spans in batches. It drops them if the collector is unavailable or slow.
type Exporter struct {
	batches  sdktrace.SpanProcessor
	resource *resource.Resource
}

// warnEvery is the shortest time between two warnings about failed exports.
const warnEvery = 10 * time.Minute

// New returns an Exporter to the collector at endpoint, an address such as
// http://collector:4317. It connects when there is something to send.
func New(ctx context.Context, endpoint, node, version string, log *slog.Logger) (*Exporter, error) {
	client, err := otlptracegrpc.New(ctx, otlptracegrpc.WithEndpointURL(endpoint))
	if err != nil {
		return nil, fmt.Errorf("export traces to %s: %w", endpoint, err)
	}
	warn := &rate.Sometimes{Interval: warnEvery}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		level := slog.LevelDebug
		warn.Do(func() { level = slog.LevelWarn })
		log.LogAttrs(ctx, level, "cannot export traces, so spans are dropped: check the collector and --otlp-endpoint", slog.String("to", endpoint), slog.Any("error", err))
	}))
	return &Exporter{
		batches: sdktrace.NewBatchSpanProcessor(client),
		resource: resource.NewSchemaless(
			semconv.ServiceName("troupe"), semconv.ServiceVersion(version), semconv.ServiceInstanceID(node), semconv.HostName(node)),
	}, nil
}

// Export queues a span without blocking.
func (e *Exporter) Export(s tracing.Span) {
	attributes := []attribute.KeyValue{attribute.String("troupe.actor", s.Who)}
	if s.Waited > 0 {
		attributes = append(attributes, attribute.Int64("troupe.mailbox.us", s.Waited.Microseconds()))
	}
	if len(s.Objects) > 0 {
		attributes = append(attributes, attribute.StringSlice("troupe.objects", s.Objects))
	}
	if s.Why != "" {
		// The span is of an API request, and Why names its user.
		attributes = append(attributes, semconv.UserName(s.Why))
	}
	// SpanStub builds a finished OpenTelemetry span with the IDs that Troupe has already assigned.
	stub := tracetest.SpanStub{
		Name: s.What, SpanContext: contextOf(s.Trace, s.Span), SpanKind: trace.SpanKindInternal,
		StartTime: s.Begin, EndTime: s.End, Attributes: attributes, Resource: e.resource,
		InstrumentationScope: instrumentation.Scope{Name: "github.com/troupe-sh/troupe"},
	}
	if s.Parent != [8]byte{} {
		stub.Parent = contextOf(s.Trace, s.Parent)
	}
	if s.Error != "" {
		stub.Status = sdktrace.Status{Code: codes.Error, Description: s.Error}
	}
	e.batches.OnEnd(stub.Snapshot())
}

func contextOf(id [16]byte, span [8]byte) trace.SpanContext {
	return trace.NewSpanContext(trace.SpanContextConfig{TraceID: id, SpanID: span, TraceFlags: trace.FlagsSampled})
}

const flushTimeout = 500 * time.Millisecond // for sending the queued spans when the agent stops

// Close sends the queued spans, waiting at most flushTimeout.
func (e *Exporter) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	_ = e.batches.Shutdown(ctx) // unsent spans are dropped
}
