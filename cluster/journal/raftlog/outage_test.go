package raftlog

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

// In the fixture (cluster_test.go), c.start(3) runs three voters on loopback, c.kill crashes one, and c.open(s, false)
// restarts it from its files. c.awaitConverged waits until all running servers have the leader's state.

// failureCounter counts the failed requests that Raft logs.
type failureCounter struct {
	slog.Handler
	heartbeats, appends atomic.Int64
}

func (*failureCounter) Enabled(context.Context, slog.Level) bool { return true }

func (f *failureCounter) WithAttrs([]slog.Attr) slog.Handler { return f }

func (f *failureCounter) Handle(_ context.Context, r slog.Record) error {
	switch r.Message {
	case "raft: failed to heartbeat to":
		f.heartbeats.Add(1)
	case "raft: failed to appendEntries to":
		f.appends.Add(1)
	}
	return nil
}

// Raft doubles its pause after each failed append, up to 10 s, which would delay a follower that returns. The transport
// therefore holds back the error, so that a whole outage counts as one failure. Each case is an event that must end
// that wait. Failed heartbeats are not held back, so they measure the outage's length.
func TestAnOutageDoesNotGrowTheReplicationBackoff(t *testing.T) {
	t.Parallel()
	for name, endWait := range map[string]func(c *cluster, down *server){
		"the follower restarts":   func(c *cluster, down *server) { must.Succeed(c.t, c.open(down, false)) },
		"the follower is removed": func(c *cluster, down *server) { must.Succeed(c.t, c.remove(down.ID())) },
		"leadership is transferred": func(c *cluster, _ *server) {
			must.Eventually(c.t, waitTimeout, "the transfer", func() bool { return c.leader().TransferLeadership(c.t.Context()) == nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			failed := &failureCounter{Handler: slog.DiscardHandler}
			c := newCluster(t, func(o *Options) { o.Log = slog.New(failed) })
			c.start(3)
			leader := c.leader()
			term, down := leader.raft.CurrentTerm(), c.followers(leader)[0]
			failed.appends.Store(0)
			c.kill(down)
			// The other two servers commit this entry, and the leader tries to append it to the dead follower.
			c.write("a", "1")
			failed.heartbeats.Store(0)
			// Six is arbitrary: without the wait, several appends would fail in that time too.
			must.Eventually(t, waitTimeout, "several heartbeats fail", func() bool { return failed.heartbeats.Load() >= 6 })
			// Normally no failure has reached Raft yet. The limit allows one for a response that was in flight at the
			// crash, which looks like the follower's return, and one for each election since.
			if got, limit := failed.appends.Load(), int64(1+c.leader().raft.CurrentTerm()-term); got > limit {
				t.Fatalf("replication failed %d times during the outage, want at most %d", got, limit)
			}
			endWait(c, down)
			must.Eventually(t, waitTimeout, "Raft gets the error", func() bool { return failed.appends.Load() > 0 })
			c.awaitConverged()
		})
	}
}
