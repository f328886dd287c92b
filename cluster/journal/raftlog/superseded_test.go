package raftlog

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/internal/must"
)

// Raft deletes the log after it has installed a newer snapshot, but not if it crashes in between. The store must then
// drop the old entries itself, and only for the entry that directly follows the snapshot.
func TestTheLogContinuesAfterASnapshotThatHasSupersededIt(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(1)
	server := c.leader()
	must.Succeed(t, server.raft.Shutdown().Error()) // leaves the stores open
	store := server.logStore()
	_, last := store.bounds()
	// Fake a snapshot ten entries beyond the log of this single server. Its term and configuration do not matter.
	installed := last + 10
	store.snapshots = raft.NewInmemSnapshotStore()
	_, err := store.snapshots.Create(raft.SnapshotVersionMax, installed, 1, raft.Configuration{}, 1, nil)
	must.Succeed(t, err)

	if store.StoreLog(&raft.Log{Index: installed + 2}) == nil {
		t.Error("the log accepted an entry after a gap")
	}
	must.Succeed(t, store.StoreLog(&raft.Log{Index: installed + 1}))
	if first, last := store.bounds(); first != installed+1 || last != first {
		t.Errorf("the log spans %d to %d, want only %d", first, last, installed+1)
	}
}
