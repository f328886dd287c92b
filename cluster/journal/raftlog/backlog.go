package raftlog

import (
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// backlogExpiry is how long a server that receives nothing still counts as catching up.
const backlogExpiry = 30 * time.Second

// backlog is what a server has yet to receive of the committed state.
type backlog struct {
	entries                    uint64
	snapshotRead, snapshotSize int64
	measured                   time.Time
}

// backlogTracker records the backlogs of the followers on the leader, and a follower's own on that follower.
type backlogTracker struct {
	byID sync.Map // from raft.ServerID to backlog
}

// recordAppend records that a server's log ends at index stored, while the leader has committed up to committed.
func (b *backlogTracker) recordAppend(id raft.ServerID, stored, committed uint64) {
	if stored >= committed {
		b.byID.Delete(id)
		return
	}
	b.byID.Store(id, backlog{entries: committed - stored, measured: time.Now()})
}

// trackSnapshot returns a reader of data that records its progress.
func (b *backlogTracker) trackSnapshot(id raft.ServerID, data io.Reader, size int64) io.Reader {
	return &countingReader{Reader: data, report: func(read int64) {
		b.byID.Store(id, backlog{snapshotRead: read, snapshotSize: size, measured: time.Now()})
	}}
}

// describe returns a server's progress, or "" unless it is catching up.
func (b *backlogTracker) describe(id raft.ServerID) string {
	value, _ := b.byID.Load(id)
	switch left, ok := value.(backlog); {
	case !ok || time.Since(left.measured) > backlogExpiry:
		return ""
	case left.snapshotSize > 0:
		return fmt.Sprintf("%.1f of a snapshot's %.1f MB are transferred", float64(left.snapshotRead)/1e6, float64(left.snapshotSize)/1e6)
	case left.entries == 1:
		return "1 journal entry is left"
	default:
		return fmt.Sprintf("%d journal entries are left", left.entries)
	}
}

type countingReader struct {
	io.Reader
	read   int64
	report func(read int64)
}

// Read implements [io.Reader].
func (r *countingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.read += int64(n)
	r.report(r.read)
	return n, err
}

// CatchUpProgress describes how far this server is in receiving what was committed before Open. It is empty once
// the server is up to date, and while it receives or stores nothing.
func (j *Journal) CatchUpProgress() string {
	select {
	case <-j.synced:
		return ""
	default:
	}
	if j.Stalled() {
		return ""
	}
	return j.backlogs.describe(j.id)
}
