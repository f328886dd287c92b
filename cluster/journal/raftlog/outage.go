package raftlog

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// Raft doubles its pause after each failed attempt to replicate, up to a fixed 10 s, and a successful
// heartbeat does not end the pause. A restarted server could lose its lease while it waits for entries. So
// the transport reports a failed attempt only once the follower responds to a heartbeat again, and a whole
// outage counts as one failure.

const outagePollInterval = 50 * time.Millisecond

// isHeartbeat reports whether req comes from Raft's heartbeat loop, which runs independently of replication.
func isHeartbeat(req *raft.AppendEntriesRequest) bool {
	return req.PrevLogEntry == 0 && len(req.Entries) == 0 && req.LeaderCommitIndex == 0
}

// awaitFollower blocks until server id responds to another request, or replication may wait no longer. A
// response with a higher term counts too, because only replication makes the leader step down for it.
func (w *raftTransport) awaitFollower(id raft.ServerID, term uint64) {
	w.unreachable.Store(id, struct{}{})
	for w.mayAwait(id, term) {
		if _, unreachable := w.unreachable.Load(id); !unreachable {
			return
		}
		time.Sleep(outagePollInterval)
	}
}

// mayAwaitFollower reports whether the replication to server id in term may block. It must not once a
// leadership transfer was attempted: Raft rejects writes while a transfer waits for the replication loop.
func (j *Journal) mayAwaitFollower(id raft.ServerID, term uint64) bool {
	leads := j.raft.State() == raft.Leader && j.raft.CurrentTerm() == term
	_, isMember := j.configuredServer(id)
	return leads && isMember && j.transferTerm.Load() != term
}

var errFollowerCannotWrite = errors.New("the follower cannot write to its log: check its disk")

// mustRepeat reports whether a rejection must reach Raft as an error, so that it sends the same entries again.
// Raft answers each rejection with older entries, even if the follower has only failed to write. Once that search
// has passed the follower's first entry, only a snapshot ends it.
func (w *raftTransport) mustRepeat(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) bool {
	if resp.Success || resp.Term != req.Term {
		return false
	}
	logsMatch := resp.LastLog == req.PrevLogEntry && !resp.NoRetryBackoff
	return logsMatch && !w.canReplaceLog(resp.LastLog)
}

// canReplaceLog reports whether Raft's search would end with a snapshot that covers a follower's log up to last.
// An older snapshot would make the follower discard entries that it has acknowledged, and then reject all appends.
func (j *Journal) canReplaceLog(last uint64) bool {
	if first, _ := j.wal.bounds(); first == 1 {
		return false // Raft sends a snapshot only in place of a missing entry
	}
	newestFirst, err := j.snapshots.List()
	return err == nil && len(newestFirst) > 0 && newestFirst[0].Index >= last
}
