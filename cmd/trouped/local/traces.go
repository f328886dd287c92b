package local

import (
	"context"
	"time"

	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/internal/tracing/otlp"
)

// openTraces makes what remembers traces, and sends them on if the settings say where.
func (p *process) openTraces(ctx context.Context) error {
	var export func(tracing.Span)
	if to := p.settings.OTLPEndpoint; to != "" {
		e, err := otlp.New(ctx, to, p.settings.Name, build.Version(), p.log)
		if err != nil {
			return err
		}
		p.exporter, export = e, e.Export
	}
	p.spans = tracing.New(time.Now, export)
	return nil
}
