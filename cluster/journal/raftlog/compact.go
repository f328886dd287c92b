package raftlog

import (
	"errors"

	"github.com/hashicorp/raft"
)

const (
	// trailing is how many entries stay behind a snapshot at most, for servers
	// that were away for a moment; and no more than are logged between two
	// snapshots. One that is further behind gets the snapshot, which holds the
	// past as well.
	trailing    = 8192
	trailingLow = 64 // on a disk that is nearly full
)

// compact takes a snapshot, and cuts the log behind it, whenever enough was logged.
func (j *Journal) compact() {
	for {
		select {
		case <-j.snapshots:
			over := j.room.compacting()
			keep := min(trailing, j.machine.between.Load())
			if j.room.isLow() {
				keep = min(trailingLow, keep)
			}
			if err := j.reconfigure(func(c *raft.ReloadableConfig) { c.TrailingLogs = keep }); err != nil {
				j.log.Warn("journal: cannot reduce the number of retained log entries", "error", err)
			}
			if err := j.raft.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) && !j.isClosed() {
				j.log.Warn("journal: cannot take a snapshot; the log keeps growing", "error", err)
			}
			over()
		case <-j.closed:
			return
		}
	}
}
