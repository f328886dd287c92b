package process

import (
	"context"

	"github.com/troupe-sh/troupe/netproxy/ingress/control"
	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
)

// Findings asks the ingress proxy which of its routing rules keep failing. There are none while no proxy runs.
func (p *Proxy) Findings(ctx context.Context) ([]outcome.Finding, error) {
	s := p.current.Load()
	if s == nil {
		return nil, nil
	}
	response, err := s.call(ctx, control.Message{Op: control.OpFindings}, nil)
	return response.Findings, err
}
