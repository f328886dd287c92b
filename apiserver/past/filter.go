package past

import (
	"context"

	"github.com/troupe-sh/troupe/cluster/history"
)

type filterKey struct{}

// WithFilter makes [Server.ListChanges] skip each change for which keep returns false. Changes are skipped before a page
// is filled, so neither the page's length nor its cursor reveals them. A page from another server is not filtered.
func WithFilter(ctx context.Context, keep history.Filter) context.Context {
	return context.WithValue(ctx, filterKey{}, keep)
}
