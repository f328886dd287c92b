package raftlog

import (
	"context"
	"errors"
	"time"
)

const (
	spaceCheckInterval   = time.Second
	reserveRetryInterval = 10 * time.Second // after a failed allocation
	// lowSpaceTransferInterval rate-limits leadership transfers, because the next leader's disk may be full too.
	lowSpaceTransferInterval = 10 * time.Minute
)

// reserveLoop preallocates the space that the journal needs on a full disk: spare log segments and the
// next snapshot. It also transfers leadership when space is low.
func (j *Journal) reserveLoop() {
	growth := j.options.SnapshotBytes / 8 // headroom in the next snapshot
	size, measuredAt := int64(0), -growth // the state's size, and appliedBytes when it was measured
	var failedAt, transferredAt time.Time
	low := false
	for wait := time.Duration(0); ; wait = spaceCheckInterval {
		select {
		case <-time.After(wait):
		case <-j.closed:
			return
		}
		_, _, err := j.space.refresh()
		if wasLow := low; wasLow && !j.space.isLow() {
			failedAt = time.Time{}
		}
		low = j.space.isLow()
		transferAllowed := transferredAt.IsZero() || time.Since(transferredAt) >= lowSpaceTransferInterval
		leadsOnLowSpace := low && j.leaderTerm.Load() != 0
		if leadsOnLowSpace && j.otherVoters() > 0 && transferAllowed {
			transferredAt = time.Now()
			j.transferOnLowSpace()
		}
		backingOff := !failedAt.IsZero() && (low || time.Since(failedAt) < reserveRetryInterval)
		if err != nil || backingOff {
			continue // Propose reports err to writers
		}
		if logged := j.fsm.appliedBytes.Load(); logged-measuredAt >= growth/2 {
			size, measuredAt = j.Hub().Snapshot().Size(), logged
			growth = max(j.options.SnapshotBytes/8, size/2)
		}
		err = errors.Join(j.wal.refillSpares(), j.snapshots.preallocate(size+growth))
		if err != nil && failedAt.IsZero() && !j.isClosed() {
			j.log.Warn("journal: cannot reserve space for use when the disk is full", "error", err)
		}
		failedAt = time.Time{}
		if err != nil {
			failedAt = time.Now()
		}
	}
}

// transferOnLowSpace transfers leadership to another server, which may have space for new writes.
func (j *Journal) transferOnLowSpace() {
	ctx, cancel := context.WithTimeout(j.ctx, transferTimeout)
	defer cancel()
	if err := j.TransferLeadership(ctx); err != nil {
		j.log.Warn("journal: the disk is nearly full, and no other server can take over as leader", "error", err)
		return
	}
	j.log.Warn("journal: the disk is nearly full; transferred leadership to another server")
}
