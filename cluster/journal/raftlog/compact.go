package raftlog

import (
	"cmp"
	"errors"

	"github.com/hashicorp/raft"
)

const (
	// trailingLogs is the most entries retained behind a snapshot for slow followers. No more are retained
	// than were logged between the last two snapshots. A follower that is further behind gets the
	// snapshot, which includes the watch history.
	trailingLogs         = 8192
	trailingLogsLowSpace = 64 // on a disk that is nearly full
)

// compactLoop takes a snapshot and truncates the log on each request.
func (j *Journal) compactLoop() {
	for {
		select {
		case <-j.snapshotRequests:
			done := j.space.beginCompaction()
			// The count is 0 until the first regular snapshot. Without any entry, a follower rejects a repeated append.
			keep := min(trailingLogs, cmp.Or(j.fsm.entriesPerSnapshot.Load(), trailingLogsLowSpace))
			if j.space.isLow() {
				keep = min(trailingLogsLowSpace, keep)
			}
			if err := j.reconfigure(func(c *raft.ReloadableConfig) { c.TrailingLogs = keep }); err != nil {
				j.log.Warn("journal: cannot reduce the number of retained log entries", "error", err)
			}
			err := j.raft.Snapshot().Error()
			if err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) && !j.isClosed() {
				j.log.Warn("journal: cannot take a snapshot; the log keeps growing", "error", err)
			}
			done()
		case <-j.closed:
			return
		}
	}
}
