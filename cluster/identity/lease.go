package identity

import (
	"context"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/cluster/liveness"
)

// Lease keeps a node that has moved from running at-most-once pods while a clone at its old address may still run them.
//
// Each response to a heartbeat grants a lease, which counts from when the heartbeat was sent. The keeper kills
// at-most-once pods when the lease expires. While [State.AwaitLease] is set, leases reach the keeper through Lease:
//
//  1. It drops them until the replica shows this copy's [Claim] (Published). From then on, no leader renews the
//     previous holder's lease.
//  2. It keeps dropping them for the longest lease that the previous holder may have, plus [liveness.Margin]. This
//     step is skipped if the host still has a lease from before the move (Held), because no other copy can have one.
//  3. The wait ends with the lease for a heartbeat that was sent after that time. The time alone does not suffice:
//     the previous holder may have taken the identity back meanwhile, and only a later lease shows that it has not.
//  4. It records the end (Expired), and passes on this and all later leases (Next).
//
// Only the end is stored, so an agent that restarts earlier waits again from the first step.
type Lease struct {
	Next      func(ctx context.Context, sent time.Time, d time.Duration) error // receives the usable leases
	Published func() bool                                                      // reports whether the replica shows this copy's claim
	Expired   func() error                                                     // records that the wait is over
	Now       func() time.Time
	// Longest, if set, returns the longest lease that the previous holder may have. That can exceed
	// this copy's leases, for example after a move from another site.
	Longest func() time.Duration
	// Held, if set, reports whether a lease from before the move is still valid on this host.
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

// usable reports whether the wait is over.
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
