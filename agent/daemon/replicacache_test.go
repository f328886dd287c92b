package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/agent/replica"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A node's replica keeps recent changes for watches, and the results of recent commands (writes), so that a retry is
// not applied twice. CacheService frees both as they age. It checks every 10 s (tidyInterval), and keeps changes for 5
// minutes (watchHistoryAge) and commands for 10 (CommandAge). The hub holds the replica's current state.

const (
	tidyInterval    = 10 * time.Second
	watchHistoryAge = 5 * time.Minute
	burstSize       = 1000
)

// emptyReplica returns a replica without a change history, as on a worker node.
func emptyReplica() *replica.Replica {
	hub := journal.NewHub(journal.NewState(api.Decode))
	return &replica.Replica{Hub: func() *journal.Hub { return hub }}
}

// runCacheService runs r's service until the test ends.
func runCacheService(t *testing.T, r *replica.Replica) {
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	go func() { _ = r.CacheService().Run(ctx) }()
}

// burst applies one command that changes a ConfigMap burstSize times, at the leader's time now.
func burst(t *testing.T, r *replica.Replica, commandID string, now time.Time) {
	t.Helper()
	s := r.Hub().Snapshot()
	e := journal.Entry{Epoch: s.Epoch(), Base: s.Seq(), Time: now.UnixNano(), Commands: []journal.Command{{ID: commandID}}}
	for i := range burstSize {
		e.Changes = append(e.Changes, journal.Change{Key: api.Key{Resource: api.ConfigMaps, Namespace: "default", Name: "a"}, Value: fmt.Append(nil, i)})
	}
	next, err := s.Apply(s.Epoch().Term, e)
	if err != nil {
		t.Fatal(err)
	}
	r.Hub().Publish(next)
}

func advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// isCompacted reports whether a watch from that sequence number would fail. The first burst follows 0, and the second
// follows burstSize.
func isCompacted(r *replica.Replica, from uint64) bool {
	_, err := r.Hub().Snapshot().Since(from)
	return errors.Is(err, journal.ErrGone)
}

// Age is measured on this node, so a wrong clock on the leader has no effect. Changes are kept longer while a client
// could repeat a request with an idempotency key.
func TestChangesExpireByRunningTime(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for name, c := range map[string]struct {
		commandID   string
		clockOffset time.Duration // of the leader
		want        time.Duration
	}{
		"a controller's write":    {"control/scheduler#a#1", 0, 5 * time.Minute},
		"a clock that is ahead":   {"control/scheduler#a#1", year, 5 * time.Minute},
		"a clock that is behind":  {"control/scheduler#a#1", -year, 5 * time.Minute},
		"with an idempotency key": {"ann key update/ configmaps/default/a 0", 0, 10 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := emptyReplica()
				runCacheService(t, r)
				advance(time.Hour - time.Second)
				burst(t, r, c.commandID, time.Now().Add(c.clockOffset))
				advance(c.want)
				if isCompacted(r, 0) {
					t.Errorf("the changes expired within %s", c.want)
				}
				burst(t, r, "later", time.Now().Add(c.clockOffset))
				advance(tidyInterval)
				if !isCompacted(r, 0) {
					t.Errorf("the changes are still kept after %s", c.want+tidyInterval)
				}
				if isCompacted(r, burstSize) {
					t.Error("the later changes expired too")
				}
			})
		})
	}
}

// The change history writes in blocks, and relies on the journal for the changes that a crash interrupts.
func TestCompactedChangesAreInTheHistoryAfterACrash(t *testing.T) {
	// The history pools its compressors, whose channels cannot enter or leave a synctest bubble.
	emptySyncPools()
	t.Cleanup(emptySyncPools)
	synctest.Test(t, func(t *testing.T) {
		r := emptyReplica()
		options := history.Options{Dir: t.TempDir(), Hub: r.Hub, Log: slog.New(slog.DiscardHandler), Limits: history.Limits{Age: time.Hour, Bytes: 1 << 30}}
		var err error
		if r.History, err = history.Open(options); err != nil {
			t.Fatal(err)
		}
		defer r.History.Close()
		runCacheService(t, r)
		burst(t, r, "id", time.Now())
		advance(watchHistoryAge + tidyInterval)
		if !isCompacted(r, 0) {
			t.Fatal("the changes were not compacted")
		}
		restarted, err := history.Open(options) // the first store was not closed
		if err != nil {
			t.Fatal(err)
		}
		defer restarted.Close()
		list, err := restarted.List(history.Query{Limit: 2 * burstSize})
		if err != nil {
			t.Fatal(err)
		}
		if len(list.Changes) != burstSize || !list.Complete {
			t.Errorf("got %d changes and the gaps %v, want all %d changes", len(list.Changes), list.Gaps, burstSize)
		}
	})
}

// emptySyncPools collects garbage twice, because a sync.Pool keeps its items through one collection.
func emptySyncPools() {
	runtime.GC()
	runtime.GC()
}

// "old" expires while the cluster is idle. The commands just before the last write stay, because a client may retry
// them after an outage. A snapshot that was taken earlier must not change. "Just before" is within a minute, by the
// leader's timestamps.
func TestCommandsExpireWithoutAWrite(t *testing.T) {
	for name, gap := range map[string]time.Duration{"a steady clock": 2 * time.Minute, "a clock that jumps ahead": 8 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := emptyReplica()
				runCacheService(t, r)
				start := time.Now()
				burst(t, r, "old", start)
				advance(2 * time.Minute)
				burst(t, r, "retryable", start.Add(gap))
				burst(t, r, "last", start.Add(gap+time.Second))
				published := r.Hub().Snapshot()
				advance(journal.CommandAge - 2*time.Minute)
				wantCommands(t, r.Hub().Snapshot(), "last", "old", "retryable")
				advance(2*time.Minute + tidyInterval)
				wantCommands(t, r.Hub().Snapshot(), "last", "retryable")
				advance(time.Hour) // as without a quorum
				wantCommands(t, r.Hub().Snapshot(), "last", "retryable")
				wantCommands(t, published, "last", "old", "retryable")
			})
		})
	}
}

// After the clock is set back, new commands get the timestamp of old ones.
func TestNewCommandsStayAfterTheClockIsSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := emptyReplica()
		runCacheService(t, r)
		ahead := time.Now().Add(time.Hour)
		burst(t, r, "old", ahead)
		advance(time.Hour - time.Minute)
		burst(t, r, "new", time.Now())
		advance(3 * time.Minute)
		burst(t, r, "last", time.Now())
		advance(journal.CommandAge - 3*time.Minute)
		if _, ok := r.Hub().Command("new"); !ok {
			t.Errorf("the command expired within %s", journal.CommandAge)
		}
	})
}

func wantCommands(t *testing.T, s *journal.State, want ...string) {
	t.Helper()
	if got := slices.Collect(s.CommandIDs("")); !slices.Equal(got, want) {
		t.Errorf("the state has the commands %q, want %q", got, want)
	}
}
