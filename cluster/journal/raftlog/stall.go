package raftlog

import (
	"errors"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/internal/diskprobe"
)

// Raft's heartbeats need no disk, so a leader whose disk has stalled would remain leader and
// commit nothing. It cannot transfer leadership either, because Raft's main loop is blocked in
// the write. It resigns instead: it sends no more heartbeats in its term, and the other voters
// hold an election. It does so only if those with a fast disk form a quorum without it.

const (
	stallCheckInterval = 500 * time.Millisecond
	// slowWrite is how long a read waits for Raft's main loop.
	slowWrite = 200 * time.Millisecond
)

var errDiskStalled = errors.New("the server's disk has stalled")

// writeTimer measures the write in progress of a single writer.
type writeTimer struct {
	started atomic.Pointer[time.Time]
	failed  atomic.Bool // the last write failed
}

func (w *writeTimer) begin() { w.started.Store(new(time.Now())) }

func (w *writeTimer) end(err error) {
	w.failed.Store(err != nil)
	w.started.Store(nil)
}

func (w *writeTimer) pending() time.Duration {
	if started := w.started.Load(); started != nil {
		return time.Since(*started)
	}
	return 0
}

// pendingWrite returns the age of the oldest unfinished write or retried read that commits depend on.
func (j *Journal) pendingWrite() time.Duration {
	return max(j.wal.writes.pending(), j.applied.writes.pending(), j.stable.writes.pending(), j.retriedRead.pending())
}

// stallTimeout is longer than an election, which is the cost of acting on a stall.
func (j *Journal) stallTimeout() time.Duration { return 2*time.Second + 2*j.options.Heartbeat }

// Stalled reports whether the replica cannot advance, because its disk hangs or fails.
func (j *Journal) Stalled() bool {
	return j.pendingWrite() >= j.stallTimeout() || j.wal.writes.failed.Load()
}

// resigned reports whether this server has resigned in the current term.
func (j *Journal) resigned() bool {
	term := j.resignedTerm.Load()
	return term != 0 && term == j.raft.CurrentTerm()
}

// resignWhenStalled monitors the leader's disk until the journal closes.
func (j *Journal) resignWhenStalled() {
	stalled := func() bool {
		return j.pendingWrite() >= j.stallTimeout() && j.raft.State() == raft.Leader && !j.resigned()
	}
	warned := false // about the current stall
	for {
		select {
		case <-time.After(stallCheckInterval):
		case <-j.closed:
			return
		}
		term := j.raft.CurrentTerm()
		switch {
		case !stalled():
			warned = false
		case j.othersCanCommit() && stalled(): // the disk may have recovered during the poll
			j.resignedTerm.Store(term)
			select {
			case j.resigning <- struct{}{}:
			case <-j.closed:
			}
			j.log.Warn("journal: the disk has stalled; resigned as leader", "dir", j.options.Dir, "pending", j.pendingWrite())
		case !warned:
			warned = true
			j.log.Warn("journal: the disk has stalled, and no quorum of other servers has faster disks; writes are waiting", "dir", j.options.Dir)
		}
	}
}

// othersCanCommit reports whether the other voters with a fast disk form a quorum.
func (j *Journal) othersCanCommit() bool {
	healthyVoters := 0
	const probeDisk = true
	for id, status := range j.pollServers(probeDisk, dialTimeout) {
		if j.isVoter(id) && !status.CatchingUp && !status.SlowDisk {
			healthyVoters++
		}
	}
	return healthyVoters > len(j.voters())/2
}

// Responding returns the IDs of this server and of the others that respond within a second. It
// needs no leader.
func (j *Journal) Responding() []string {
	ids := []string{j.ID()}
	if j.network != nil && !j.Stalled() { // a handshake reads the stable store, which a stalled write locks
		for id := range j.pollServers(false, time.Second) {
			ids = append(ids, string(id))
		}
	}
	return ids
}

// pollServers returns the statuses of the other servers that respond. With probeDisk, they test their disks.
func (j *Journal) pollServers(probeDisk bool, timeout time.Duration) map[raft.ServerID]response {
	var mu sync.Mutex
	var polls sync.WaitGroup
	statuses := map[raft.ServerID]response{}
	for _, s := range j.configuredServers() {
		if s.ID == j.id {
			continue
		}
		polls.Go(func() {
			hello := handshake{To: string(s.ID), Purpose: purposeStatus, ProbeDisk: probeDisk}
			if conn, status, err := j.network.connect(string(j.resolveAddress(s.ID, s.Address)), hello, timeout); err == nil {
				conn.Close()
				mu.Lock()
				defer mu.Unlock()
				statuses[s.ID] = status
			}
		})
	}
	polls.Wait()
	return statuses
}

func newProber(dir string) *diskprobe.Prober {
	return diskprobe.New(func() error { return diskprobe.Write(filepath.Join(dir, lockName)) })
}

// slowDisk reports whether this server's disk is too slow for an election, in which a voter
// syncs twice.
func (j *Journal) slowDisk() bool {
	return j.Stalled() || !j.diskProber.Responds(min(j.options.Heartbeat, dialTimeout)/2)
}
