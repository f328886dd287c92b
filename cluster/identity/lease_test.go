package identity

import (
	"context"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/liveness"
)

// A lease permits a node to run at-most-once pods. After a node's address has changed, a clone at the old address may
// still hold one. Lease therefore passes no lease on to Next until that one has expired, counting from when the node's
// claim to the new address is published in its Node.
//
// An at-most-once pod must never run on two hosts. Extend receives each lease from the leader, with the time at which
// its heartbeat was sent. liveness.Margin is a safety margin of 3 seconds after a lease's expiry.

// The node's own leases last 15 seconds, but the previous holder's may last 90. That wait applies even if its record
// disappears afterwards.
func TestAMovedNodeWaitsForTheLongestEarlierLease(t *testing.T) {
	start := time.Unix(1000, 0)
	now, recorded, usable := start, 90*time.Second, false
	l := &Lease{
		Next:      func(context.Context, time.Time, time.Duration) error { usable = true; return nil },
		Published: func() bool { return true },
		Expired:   func() error { return nil },
		Now:       func() time.Time { return now },
		Longest:   func() time.Duration { return recorded },
	}
	for ; now.Sub(start) < time.Hour; now, recorded = now.Add(time.Second), 0 {
		if err := l.Extend(t.Context(), now, 15*time.Second); err != nil {
			t.Fatal(err)
		}
		if usable {
			break
		}
	}
	if got, want := now.Sub(start), 90*time.Second+liveness.Margin; got != want {
		t.Errorf("the first lease is usable after %s, want %s", got, want)
	}
}

// A host that still holds its lease need not wait, because no clone can have one. Otherwise the heartbeat must have
// been sent after the wait; a late response to an earlier one proves nothing.
func TestWhichLeasesAreUsableAfterAMove(t *testing.T) {
	for name, test := range map[string]struct{ published, held, want bool }{
		"the host still holds its lease":    {published: true, held: true, want: true},
		"the claim is not published":        {held: true},
		"a response arrives after the wait": {published: true},
	} {
		sent := time.Unix(1000, 0)
		now, usable := sent, false
		l := &Lease{
			Next:      func(context.Context, time.Time, time.Duration) error { usable = true; return nil },
			Published: func() bool { return test.published },
			Held:      func() bool { return test.held },
			Expired:   func() error { return nil },
			Now:       func() time.Time { return now },
		}
		for range 2 {
			if err := l.Extend(t.Context(), sent, 15*time.Second); err != nil {
				t.Fatal(err)
			}
			now = now.Add(time.Minute)
		}
		if usable != test.want {
			t.Errorf("%s: usable is %t, want %t", name, usable, test.want)
		}
	}
}
