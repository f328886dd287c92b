package agent

import (
	"context"

	"github.com/troupe-sh/troupe/cluster/features"
)

// EnableFeature records that the cluster requires f (see [features.Enable]). It waits until the API server exists.
func (a *Agent) EnableFeature(ctx context.Context, f features.Feature) error {
	select {
	case <-a.apiReady:
		return a.api.Store.EnableFeature(ctx, f)
	case <-ctx.Done():
		return ctx.Err()
	}
}
