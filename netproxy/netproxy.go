// Package netproxy defines the interfaces to the kernel's packet forwarding. Service
// traffic is forwarded by one table of rules for each IP family, whose content package ruleset computes.
package netproxy

import (
	"context"
	"errors"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// ErrDiffers means that a change was rejected, because another program has modified the kernel's table.
// Nothing was applied. Read the table and compute a new change.
var ErrDiffers = errors.New("the nftables table differs from the expected state")

// Table is the kernel's Service table of one IP family. Its methods may be called from any goroutine, but
// calls to Change must not overlap.
type Table interface {
	// Read returns the kernel's table. Its rules have tags but no statements. A missing or irreparable table
	// is returned as empty, and the change that fills it re-creates it.
	Read(ctx context.Context) (ruleset.Rules, error)
	// Change applies c atomically; after an error, nothing has changed. It ignores c.Flows.
	Change(ctx context.Context, c ruleset.Change) error
	// Cut deletes the conntrack entries of flows, so that their next packets pass the rules again.
	Cut(ctx context.Context, flows []ruleset.Flow) error
	// Count returns the number of connections that each chain has seen since it was last written. It omits
	// chains that are missing or have no counter.
	Count(ctx context.Context, chains []string) (map[string]uint64, error)
	// Watch calls changed at least once when another program has changed the table, or when notifications were
	// lost, until stop is called.
	Watch(changed func()) (stop func(), err error)
}
