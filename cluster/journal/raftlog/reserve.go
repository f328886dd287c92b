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
	headroom := j.options.SnapshotBytes / 8 // how much the state can grow and still fit the reserved snapshot
	var stateSize int64
	loggedAtMeasure := -headroom // appliedBytes when stateSize was measured; negative to force the first measurement
	var failedAt, transferredAt time.Time
	lowSpace := false
	for wait := time.Duration(0); ; wait = spaceCheckInterval {
		select {
		case <-time.After(wait):
		case <-j.closed:
			return
		}
		_, _, err := j.space.refresh() // updates isLow
		recovered := lowSpace && !j.space.isLow()
		if recovered {
			failedAt = time.Time{} // space was freed, so retry immediately
		}
		lowSpace = j.space.isLow()
		transferAllowed := transferredAt.IsZero() || time.Since(transferredAt) >= lowSpaceTransferInterval
		leadsOnLowSpace := lowSpace && j.leaderTerm.Load() != 0
		if leadsOnLowSpace && j.otherVoters() > 0 && transferAllowed {
			transferredAt = time.Now()
			j.transferOnLowSpace()
		}
		backingOff := !failedAt.IsZero() && (lowSpace || time.Since(failedAt) < reserveRetryInterval)
		if err != nil || backingOff {
			continue // Propose reports err to writers
		}
		// Measure the state again once new entries could have used half of the headroom.
		if logged := j.fsm.appliedBytes.Load(); logged-loggedAtMeasure >= headroom/2 {
			stateSize = j.Hub().Snapshot().Size()
			loggedAtMeasure = logged
			headroom = max(j.options.SnapshotBytes/8, stateSize/2)
		}
		err = errors.Join(j.wal.refillSpares(), j.snapshots.preallocate(stateSize+headroom))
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
