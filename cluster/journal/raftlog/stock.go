package raftlog

import (
	"context"
	"errors"
	"time"
)

const (
	lookEvery  = time.Second
	stockAgain = 10 * time.Second // when there was no room
	// handOnEvery is how often a leader on a full disk lets another server lead: that
	// one's disk may be full as well.
	handOnEvery = 10 * time.Minute
)

// stock keeps room for what must be written on a full disk: the log's next
// parts and the next snapshot.
func (j *Journal) stock() {
	growth := j.options.SnapshotBytes / 8 // for which the next snapshot has room as well
	size, at := int64(0), -growth         // of the last look at the state
	var failed, handed time.Time
	low := false
	for wait := time.Duration(0); ; wait = lookEvery {
		select {
		case <-time.After(wait):
		case <-j.closed:
			return
		}
		_, _, err := j.room.look()
		if was := low; was && !j.room.isLow() {
			failed = time.Time{}
		}
		low = j.room.isLow()
		if low && j.term.Load() != 0 && j.otherVoters() > 0 && (handed.IsZero() || time.Since(handed) >= handOnEvery) {
			handed = time.Now()
			j.handOn()
		}
		if err != nil || !failed.IsZero() && (low || time.Since(failed) < stockAgain) {
			continue // who writes is told of the first
		}
		if logged := j.machine.taken.Load(); logged-at >= growth/2 {
			size, at = j.Hub().Snapshot().Size(), logged
			growth = max(j.options.SnapshotBytes/8, size/2)
		}
		err = errors.Join(j.disk.stock(), j.kept.prepare(size+growth))
		if err != nil && failed.IsZero() && !j.isClosed() {
			j.log.Warn("journal: cannot reserve space for use when the disk is full", "error", err)
		}
		failed = time.Time{}
		if err != nil {
			failed = time.Now()
		}
	}
}

// handOn lets another server lead, which may have room for what is new.
func (j *Journal) handOn() {
	ctx, cancel := context.WithTimeout(j.stopped, transferTime)
	defer cancel()
	if err := j.TransferLeadership(ctx); err != nil {
		j.log.Warn("journal: the disk is nearly full, and no other server can take over as leader", "error", err)
		return
	}
	j.log.Warn("journal: the disk is nearly full; transferred leadership to another server")
}
