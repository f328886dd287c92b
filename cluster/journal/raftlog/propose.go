package raftlog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
)

const enqueueTimeout = 10 * time.Second // for Raft to accept an operation

// Propose implements [journal.Journal].
func (j *Journal) Propose(ctx context.Context, e journal.Entry) error {
	data, err := journal.EncodeEntry(e)
	if err != nil {
		return err
	}
	if err := j.waitForSpace(ctx, len(data), e.Vital()); err != nil {
		return err
	}
	if j.isClosed() {
		return journal.ErrNotLeader
	}
	if e.Restore == nil { // Journal.Restore already holds the lock exclusively
		j.proposeMu.RLock()
		defer j.proposeMu.RUnlock()
	}
	future := j.raft.Apply(data, enqueueTimeout)
	err = j.awaitFuture(ctx, future)
	switch {
	case err == nil:
		applyErr, _ := future.Response().(error) // nil unless the state machine rejected the entry
		return applyErr
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress),
		errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w: %w", journal.ErrNotLeader, err)
	}
	return fmt.Errorf("%w: %w", journal.ErrUnknownOutcome, err)
}

// maxCompactionWaits covers the compaction in progress and the next one.
const maxCompactionWaits = 2

// waitForSpace returns nil if size bytes can be written. A nearly full disk admits only vital writes, such
// as deletions, into the log's preallocated space. If that is used up, they wait for a compaction to free
// it.
func (j *Journal) waitForSpace(ctx context.Context, size int, vital bool) error {
	for waited := 0; ; waited++ {
		compacted, err := j.space.check(size, vital)
		if compacted == nil || waited == maxCompactionWaits { // no compaction to wait for; err is nil if there is space
			return err
		}
		select {
		case <-compacted:
		case <-ctx.Done():
			return err
		case <-j.closed:
			return journal.ErrNotLeader
		}
	}
}

// awaitFuture returns f's result, unless ctx is done or the journal closes first. Raft never resolves some
// futures that are created during its shutdown.
func (j *Journal) awaitFuture(ctx context.Context, f raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- f.Error() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-j.closed:
		return raft.ErrRaftShutdown
	}
}
