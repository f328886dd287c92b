package netproxy

import (
	"context"

	"github.com/troupe-sh/troupe/netproxy/policyset"
)

// Filter is the port to the part of the kernel that keeps pods apart, of which
// package policyset decides what is in it.
type Filter interface {
	// Change has it hold other rules, in one step; an error means that nothing was
	// changed. Without was, whatever it holds is replaced; without is, it is removed.
	Change(ctx context.Context, was, is *policyset.Rules) error
	// Watch calls changed when somebody else has changed it, perhaps more than once,
	// and when that may have gone unseen. stop ends it.
	Watch(changed func()) (stop func(), err error)
}
