package process

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/control"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// IdleTimes returns how long each backend has had no request. That is the shortest time among the current
// proxy and the retired (replaced) proxies, which still carry their clients' streams.
func (p *Proxy) IdleTimes(ctx context.Context) (map[string]time.Duration, error) {
	idle := map[string]time.Duration{}
	merge := func(stats *table.Stats) {
		if stats == nil {
			return
		}
		for backend, d := range stats.Idle {
			if known, ok := idle[backend]; !ok || d < known {
				idle[backend] = d
			}
		}
	}
	stats, err := p.Stats(ctx)
	if err != nil {
		return nil, err
	}
	merge(stats)
	for _, s := range p.retired.list() {
		response, err := s.call(ctx, control.Message{Op: control.OpStats}, nil)
		if err != nil && !errors.Is(err, errExited) {
			return nil, fmt.Errorf("query a retired ingress proxy: %w", err)
		}
		merge(response.Stats)
	}
	return idle, nil
}
