package raftlog

import (
	"os"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
)

// In the fixture (cluster_test.go), c.start(3) runs three voters, and c.awaitConverged waits until all have the
// leader's state. c.open restarts a server from its files, and disk.lost makes all its writes fail.

// reopenLog changes the access mode of the server's open log segments. With O_WRONLY, reads fail as on a broken disk.
func (s *server) reopenLog(t *testing.T, mode int) {
	t.Helper()
	log := s.Journal.wal
	log.mu.RLock()
	defer log.mu.RUnlock()
	for _, segment := range log.segments {
		f, err := os.OpenFile(segment.f.Name(), mode, 0)
		must.Succeed(t, err)
		must.Succeed(t, unix.Dup3(int(f.Fd()), int(segment.f.Fd()), unix.O_CLOEXEC))
		must.Succeed(t, f.Close())
	}
}

// A follower reads its log to apply committed entries. While it cannot, it must report Stalled instead of crashing, and
// it must catch up after the repair.
func TestAFollowerSurvivesAnUnreadableLog(t *testing.T) {
	t.Parallel()
	for _, repair := range []string{"in place", "restart"} {
		t.Run(repair, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, nil)
			c.start(3)
			c.awaitConverged()
			follower := c.followers(c.leader())[0]
			follower.reopenLog(t, os.O_WRONLY)
			c.write("a", "1")
			must.Eventually(t, waitTimeout, "the follower reports its disk", follower.Stalled)
			c.write("b", "2")
			if repair == "restart" {
				must.Succeed(t, follower.Close())
				must.Succeed(t, c.open(follower, true))
			} else {
				follower.reopenLog(t, os.O_RDWR)
			}
			c.awaitConverged()
			follower.expectValue(t, "a", "1")
			must.Eventually(t, waitTimeout, "the follower is healthy", func() bool { return !follower.Stalled() })
		})
	}
}

// The leader can store the first Barrier's entry, but cannot read its log to replicate it. The second cannot be
// stored. The failing reads must not keep the leader from stepping down.
func TestALeaderWhoseDiskFailsDuringReplicationIsReplaced(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	old := c.leader()
	old.reopenLog(t, os.O_WRONLY)
	last := old.raft.LastIndex()
	old.raft.Barrier(0)
	must.Eventually(t, waitTimeout, "the leader has an entry to replicate", func() bool { return old.raft.LastIndex() > last })
	old.disk.lost.Store(true)
	old.raft.Barrier(0)
	must.Eventually(t, waitTimeout, "another server leads", func() bool {
		return slices.ContainsFunc(c.followers(old), func(s *server) bool { return s.announced().Leader })
	})
}
