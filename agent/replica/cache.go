package replica

import (
	"context"
	"time"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/storage"
)

const (
	tidyInterval = 10 * time.Second
	// watchHistoryAge is how long changes are kept for watches. Kubernetes compacts etcd at this interval.
	watchHistoryAge = 5 * time.Minute
)

// CacheService frees old watch history and command results, and evicts unused decoded objects. A decoded object is
// up to several times as large as its stored form, and a decoded Secret is not encrypted.
// Its tests are in agent/daemon.
func (r *Replica) CacheService() lifecycle.Service {
	return lifecycle.Service{Name: "object-cache", Purpose: "evicts unused decoded objects and old watch history from the replica", Run: lifecycle.Loop(func(ctx context.Context) {
		var past timeline
		for lifecycle.Sleep(ctx, tidyInterval) {
			state := r.Hub().Snapshot()
			state.TidyAll()
			past.record(position{state.Seq(), state.Time()})
			r.Hub().ExpireCommands(past.before(journal.CommandAge).entryTime)
			age := watchHistoryAge
			if storage.HasIdempotencyKeys(state) {
				age = journal.CommandAge
			}
			r.compact(past.before(age).seq)
		}
	})}
}

// compact drops the changes up to seq from the watch history, once the change history has them on disk.
func (r *Replica) compact(seq uint64) {
	if r.History == nil || r.History.Sync(seq) {
		r.Hub().Compact(seq)
	}
}

// position is how far a replica has applied the journal.
type position struct {
	seq       uint64
	entryTime int64
}

// timeline holds the replica's position after each of the last tidyIntervals, newest first. Counting
// intervals measures running time, whereas the timestamps of changes come from the leader's wall clock.
type timeline [journal.CommandAge/tidyInterval + 1]position

func (t *timeline) record(p position) {
	copy(t[1:], t[:])
	t[0] = p
}

// before returns the position of age ago, or zero if that was before the first record.
func (t *timeline) before(age time.Duration) position { return t[age/tidyInterval] }
