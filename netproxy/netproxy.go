// Package netproxy defines the interfaces to the kernel's packet forwarding. Service
// traffic is forwarded by one table of rules for each IP family, whose content package ruleset computes.
package netproxy

import (
	"context"
	"errors"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// ErrDiffers says that the kernel's table is not what a change expects it to
// be: somebody else has had a hand in it. Nothing was changed. Read it, and
// change what is there.
var ErrDiffers = errors.New("the nftables table differs from the expected state")

// Table is the port. Its methods may be called from any goroutine, but one
// Change at a time.
type Table interface {
	// Read is the table as the kernel has it; rules have tags alone. One that is
	// not there, or is beyond repair, is empty: the change that fills it makes
	// it anew.
	Read(ctx context.Context) (ruleset.Rules, error)
	// Change makes a change in one step: packets see the table before it or
	// after it, and an error means before. Flows of the change are not looked at.
	Change(ctx context.Context, c ruleset.Change) error
	// Cut lets go of flows: their next packet is a first one again.
	Cut(ctx context.Context, flows []ruleset.Flow) error
	// Count is how many connections have come to chains since the kernel has them as
	// they are. Chains that are not there, or do not count, are left out.
	Count(ctx context.Context, chains []string) (map[string]uint64, error)
	// Watch calls changed when somebody else has changed the table, perhaps
	// more than once, and when that may have gone unseen. stop ends it.
	Watch(changed func()) (stop func(), err error)
}
