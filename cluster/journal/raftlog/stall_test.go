package raftlog

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
)

// stall blocks the server's writes until resume is called or the test ends.
func (s *server) stall(t *testing.T) (resume func()) {
	s.disk.stalled.Lock()
	resume = sync.OnceFunc(s.disk.stalled.Unlock)
	t.Cleanup(resume)
	return resume
}

func (d *disk) awaitResume() error {
	d.stalled.RLock()
	defer d.stalled.RUnlock()
	return nil
}

// A leader whose disk hangs still sends heartbeats, so no follower would start an election. Barrier gives it a write
// that blocks. It must resign after stallTimeout, which is 4 seconds with the servers of cluster_test.go. announced
// returns the leadership that a server last reported, which is zero on a follower.
func TestALeaderWithAStalledDiskResigns(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	c.write("a", "1")
	old := c.leader()
	resume := old.stall(t)
	go old.Barrier(t.Context())
	must.Eventually(t, waitTimeout, "another server leads, and the old leader knows that it does not", func() bool {
		id, _ := old.Leader()
		return id != old.ID() && old.announced() == journal.Leadership{} &&
			slices.ContainsFunc(c.followers(old), func(s *server) bool { return s.announced().Leader })
	})
	if old.VerifyLeader(t.Context()) == nil {
		t.Error("the old leader confirms its leadership")
	}
	c.write("a", "2")
	resume()
	c.awaitConverged()
	old.expectValue(t, "a", "2")
}

// In each case, the servers with working disks have no quorum. Resigning would only stop the reads too.
func TestAStalledLeaderWithoutASuccessorKeepsServingReads(t *testing.T) {
	t.Parallel()
	for servers := 1; servers <= 3; servers++ {
		t.Run(fmt.Sprint(servers, " servers"), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, nil)
			c.start(servers)
			c.write("a", "1")
			leader := c.leader()
			if servers == 3 {
				c.followers(leader)[0].stall(t)
			}
			resume := leader.stall(t)
			written := make(chan error, 1)
			go func() { written <- leader.Barrier(t.Context()) }()
			// pendingWrite is how long the write has hung. dialTimeout allows for the leader's queries of its
			// followers.
			must.Eventually(t, waitTimeout, "the leader has considered resigning", func() bool {
				must.Succeed(t, leader.VerifyLeader(t.Context()))
				return leader.pendingWrite() > leader.stallTimeout()+dialTimeout
			})
			resume()
			must.Succeed(t, await(t, written, "the write"))
		})
	}
}
