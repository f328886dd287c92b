package raftlog

import (
	"errors"
	"io/fs"
	"runtime"
	"time"

	"github.com/hashicorp/raft"
)

// retryingLog retries I/O errors in reads of the entries that Raft is about to apply, because
// Raft panics on them. The disk counts as stalled meanwhile. A damaged entry still stops the
// process, so that the next [Open] repairs the journal.
type retryingLog struct {
	watermarkedLog
	j *Journal
}

// GetLog implements [raft.LogStore].
func (l retryingLog) GetLog(index uint64, into *raft.Log) error {
	err := l.watermarkedLog.GetLog(index, into)
	if !l.mustRetry(index, err) {
		return err
	}
	l.log.Error("journal: cannot read a committed log entry; retrying until the disk works", "error", err)
	defer l.j.retriedRead.end(nil)
	began := time.Now()
	for l.mustRetry(index, err) {
		// Stalled reads this timer. It is set in each round, because another reader may have reset it.
		l.j.retriedRead.started.Store(&began)
		select {
		case <-time.After(stallCheckInterval):
		case <-l.j.closed:
			// An error would cause the panic, and a substitute entry would corrupt the replica.
			// Raft's goroutines clean up in deferred calls.
			runtime.Goexit()
		}
		err = l.watermarkedLog.GetLog(index, into)
	}
	return err
}

// mustRetry reports whether err is an I/O error for an entry that is committed but not yet applied. Reads
// of other entries must not block: a blocked replication keeps sending heartbeats after its leader has
// stepped down, which prevents an election.
func (l retryingLog) mustRetry(index uint64, err error) bool {
	if _, ok := errors.AsType[*fs.PathError](err); !ok {
		return false
	}
	select {
	case <-l.j.started:
		return l.j.raft.AppliedIndex() < index && index <= l.j.raft.CommitIndex()
	default: // the journal is still opening
		return false
	}
}
