package consul

import (
	"context"
	"time"
)

// toleratedOutage keeps one slow response, or a quick restart of Consul, from being reported.
const toleratedOutage = 5 * time.Second

// Check is [Provider.Err] for reports to the operator. It ignores a brief failure of a Consul that
// has worked before. Just after the start, it waits for the first result or for the end of ctx.
func (p *Provider) Check(ctx context.Context) error {
	select {
	case <-p.firstResult:
	case <-ctx.Done():
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.hasWorked && time.Since(p.failingSince) < toleratedOutage {
		return nil
	}
	return p.failure()
}

// FailingSince returns when the failure that [Provider.Check] reports began.
func (p *Provider) FailingSince() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failingSince
}

// recordListed records that Consul lists this node, so both registering and watching have worked.
func (p *Provider) recordListed() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hasWorked = true
	p.closeFirstResult()
}
