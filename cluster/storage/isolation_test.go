package storage

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A server that has had no leader for isolatedAfter (10 seconds) ends its watches, so that clients move to a server
// with current data. A shorter loss, as in an election, must not disturb them. RequireLeader admits a watch, and the
// channel from isolationOf is closed when that watch must end.
func TestOnlyALongLossOfTheLeaderEndsWatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var leaderless atomic.Bool
		s := New(Config{Verify: func(context.Context) error {
			if leaderless.Load() {
				return journal.ErrNotLeader
			}
			return nil
		}})
		endsWithin := func(ctx context.Context, d time.Duration) bool {
			select {
			case <-isolationOf(ctx):
				return true
			case <-time.After(d):
				return false
			}
		}
		for range 2 { // the second time after a recovery
			ctx, release, err := s.RequireLeader(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer release() // synctest fails if the probes outlive the watches
			for _, lost := range []bool{true, false, true, false} {
				leaderless.Store(lost)
				_, releaseOther, err := s.RequireLeader(t.Context())
				if err != nil || endsWithin(ctx, isolatedAfter-time.Second) {
					t.Fatalf("an election ended or refused a watch: %v", err)
				}
				releaseOther()
			}
			if leaderless.Store(true); !endsWithin(ctx, 2*isolatedAfter) {
				t.Fatal("the watch outlived the leader")
			}
			if _, _, err := s.RequireLeader(t.Context()); err == nil {
				t.Fatal("an isolated server accepted a watch")
			}
			leaderless.Store(false)
		}
	})
}

// With an idempotency key, the client can safely retry on another server, so it gets the error early. Here no commit
// ever learns whether it took effect. change (store_test.go) creates a ConfigMap.
func TestAWriteWithAKeyDoesNotWaitForALostLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Commit: func(context.Context, *command.Commit) (*command.Committed, error) {
			return nil, journal.ErrUnknownOutcome
		}})
		ctx, cancel := context.WithTimeout(WithIdempotencyKey(t.Context(), "k"), time.Minute)
		defer cancel()
		if _, err := s.write(ctx, "create", change); !apierrors.HasStatusCause(err, OutcomeUnknown) || ctx.Err() != nil {
			t.Errorf("got %v with context error %v, want an unknown outcome before the deadline", err, ctx.Err())
		}
	})
}
