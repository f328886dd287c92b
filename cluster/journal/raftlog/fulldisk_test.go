package raftlog

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
)

// Raft responds to a rejected append with older entries, even if the follower has only failed to write. A follower that
// has compacted those entries would never catch up, so the leader must resend the same ones. c.start(3) runs three
// voters (cluster_test.go), and c.awaitConverged waits until all have the leader's state. With TrailingLogs at 1, a
// snapshot compacts all but the last entry.
func TestACompactedFollowerCatchesUpAfterFailedWrites(t *testing.T) {
	t.Parallel()
	for name, leaderCompacts := range map[string]bool{"the leader has its whole log": false, "the leader has an older snapshot": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, nil)
			c.start(3)
			writeAndCompact := func(s *server, value string) {
				c.write("a", value)
				c.awaitConverged()
				must.Succeed(t, s.reconfigure(func(c *raft.ReloadableConfig) { c.TrailingLogs = 1 }))
				s.awaitSnapshot(t)
			}
			if leaderCompacts {
				writeAndCompact(c.leader(), "0")
			}
			follower := c.followers(c.leader())[0]
			writeAndCompact(follower, "1")
			follower.disk.fails.Store(3) // the next three log writes fail
			c.write("a", "2")
			c.awaitConverged()
			follower.expectValue(t, "a", "2")
		})
	}
}

// A full disk needs a snapshot to free space, even if the last entry is a membership change.
func TestASnapshotNeedsNoWriteAfterAMembershipChange(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(1)
	c.write("a", "1")
	leader := c.leader()
	self := leader.raft.GetConfiguration().Configuration().Servers[0]
	// Adding the only voter again logs a membership change. The zeros mean no precondition and no timeout.
	must.Succeed(t, leader.raft.AddVoter(self.ID, self.Address, 0, 0).Error())
	leader.awaitSnapshot(t)
}

// awaitSnapshot takes a snapshot. Raft refuses one that coincides with a membership change.
func (s *server) awaitSnapshot(t *testing.T) {
	t.Helper()
	must.Eventually(t, waitTimeout, "a snapshot is taken", func() bool { return s.raft.Snapshot().Error() == nil })
}

// The reserve is disk space that the log preallocates for use on a full disk. A sparse copy of the files loses it. The
// log has one spare segment. Shrinking and extending each file makes it sparse.
func TestASparseCopyOfTheLogGetsItsReserveBack(t *testing.T) {
	t.Parallel()
	const segmentSize = 1 << 20
	dir := t.TempDir()
	l, err := openDiskLog(dir, segmentSize, 1, testLog(t))
	must.Succeed(t, err)
	must.Succeed(t, l.StoreLog(&raft.Log{Index: 1}))
	must.Succeed(t, l.Close())
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	if len(files) != 2 {
		t.Fatalf("found %v (%v), want a segment and a spare", files, err)
	}
	for _, name := range files {
		must.Succeed(t, os.Truncate(name, 4096))
		must.Succeed(t, os.Truncate(name, segmentSize))
	}

	l, err = openDiskLog(dir, segmentSize, 1, testLog(t))
	must.Succeed(t, err)
	defer l.Close()
	must.Succeed(t, l.GetLog(1, new(raft.Log)))
	for _, name := range files {
		var stat unix.Stat_t
		must.Succeed(t, unix.Stat(name, &stat))
		if allocated := stat.Blocks * 512; allocated < segmentSize {
			t.Errorf("%s has %d bytes of disk space, want %d", name, allocated, segmentSize)
		}
	}
}
