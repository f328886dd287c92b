package past

import (
	"context"

	"github.com/troupe-sh/troupe/cluster/history"
)

type filterKey struct{}

// WithFilter makes [Server.ListChanges] skip the changes that keep rejects before it fills a page, so that neither
// the page's length nor its cursor reveals them. A page from another server is not filtered.
func WithFilter(ctx context.Context, keep history.Filter) context.Context {
	return context.WithValue(ctx, filterKey{}, keep)
}
