package identity

import (
	"context"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/cluster/liveness"
)

// Lease withholds the leases (permissions to run at-most-once pods) of a node that has changed its
// address, until the lease of a possible clone at the old address has expired. No leader renews the old
// lease once the [Claim] for the new address is in the journal.
type Lease struct {
	Next      func(ctx context.Context, sent time.Time, d time.Duration) error // receives the usable leases
	Published func() bool                                                      // reports whether the replica shows this copy's claim
	Expired   func() error                                                     // records that the wait is over
	Now       func() time.Time
	// Longest, if set, returns the longest lease that the previous holder may have. That can exceed
	// this copy's leases, for example after a move from another site.
	Longest func() time.Duration
	// Held, if set, reports whether a lease from before the move is still valid on this host. No other
	// copy can have one then, so there is nothing to wait for.
	Held func() bool

	mu          sync.Mutex
	publishedAt time.Time     // when Published was first true
	longest     time.Duration // of the leases that the previous holder may have
	expired     bool
}

// Extend passes on a lease that lasts until d after sent, or drops it.
func (l *Lease) Extend(ctx context.Context, sent time.Time, d time.Duration) error {
	if usable, err := l.usable(sent, d); !usable {
		return err
	}
	return l.Next(ctx, sent, d)
}

// usable reports whether the wait is over. It begins when the claim is published, and lasts for the
// longest possible lease plus a margin. The heartbeat must have been sent after that: an earlier lease
// does not show that the previous holder has not taken the identity back in time.
func (l *Lease) usable(sent time.Time, d time.Duration) (bool, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.expired {
		return true, nil
	}
	l.longest = max(l.longest, d)
	if l.publishedAt.IsZero() {
		if !l.Published() {
			return false, nil
		}
		l.publishedAt = l.Now()
		if l.Longest != nil {
			l.longest = max(l.longest, l.Longest())
		}
	}
	held := l.Held != nil && l.Held()
	if !held && sent.Sub(l.publishedAt) < l.longest+liveness.Margin {
		return false, nil
	}
	l.expired = true // also after an error, which only makes the next agent wait again
	err := l.Expired()
	return err == nil, err
}
