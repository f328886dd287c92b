package raftlog

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// fsm applies committed entries to the state and publishes it to the hub. Raft calls it from one goroutine.
type fsm struct {
	decode journal.Decoder
	hub    *journal.Hub // serves this server's reads and watches

	// A snapshot is requested after max(snapshotThreshold, lastSnapshotSize) bytes of log, so that the
	// cost per change does not grow with the state. Raft also snapshots by entry count, at most twice a
	// minute.
	snapshotThreshold    int64
	lastSnapshotSize     atomic.Int64
	bytesSinceSnapshot   int64
	appliedBytes         atomic.Int64  // since startup
	appliedEntries       atomic.Uint64 // since startup
	entriesSinceSnapshot uint64
	entriesPerSnapshot   atomic.Uint64 // between the last two requests
	snapshotRequests     chan<- struct{}
	newIncarnation       chan<- struct{} // signaled when a restore or recovery has replaced the state

	lowSpace func() bool // reports a nearly full disk; may be nil

	watermark *watermarkFile // records progress, to detect data loss at startup
	checksums *checksums     // nil if there are no other servers to compare with

	applied       *appliedIndexFile // saves raftIndex for the replay at the next start
	raftIndex     uint64            // last entry that Raft passed to Apply
	replayedIndex uint64            // entries up to here were replayed at startup, so Apply skips them
	log           *slog.Logger
}

var _ raft.ConfigurationStore = (*fsm)(nil)

// StoreConfiguration implements [raft.ConfigurationStore]. Without the method, Raft refuses snapshots
// from a membership change until the next write, which a full disk would prevent.
func (*fsm) StoreConfiguration(uint64, raft.Configuration) {}

// Apply implements [raft.FSM]. It returns nil, or the error with which the entry was rejected.
func (m *fsm) Apply(log *raft.Log) any {
	m.raftIndex = log.Index
	if log.Index <= m.replayedIndex {
		return nil
	}
	defer m.saveAppliedIndex()
	return m.applyEntry(log)
}

func (m *fsm) applyEntry(log *raft.Log) any {
	e, err := journal.DecodeEntry(log.Data)
	if err != nil {
		// Skipping the entry would make this replica diverge.
		panic(fmt.Errorf("journal: record %d of the log: %w", log.Index, err))
	}
	m.entriesSinceSnapshot++
	m.appliedEntries.Add(1)
	m.appliedBytes.Add(int64(len(log.Data)))
	m.bytesSinceSnapshot += int64(len(log.Data))
	if m.bytesSinceSnapshot >= max(m.snapshotThreshold, m.lastSnapshotSize.Load()) {
		m.entriesPerSnapshot.Store(m.entriesSinceSnapshot)
		m.bytesSinceSnapshot, m.entriesSinceSnapshot = 0, 0
		select {
		case m.snapshotRequests <- struct{}{}:
		default:
		}
	}
	next, err := m.hub.Snapshot().Apply(log.Term, e)
	if err == nil {
		m.publish(next)
	}
	if m.checksums != nil {
		m.checksums.add(log.Index, m.hub.Snapshot().Checksum())
	}
	return err
}

func (m *fsm) saveAppliedIndex() {
	if err := m.applied.set(m.raftIndex); err != nil {
		m.log.Warn("journal: cannot save the applied index; if this server restarts without quorum, it will start from older state", "error", err)
	}
}

func (m *fsm) publish(s *journal.State) {
	before := m.hub.Snapshot().Incarnation()
	m.watermark.stateApplied(s)
	m.hub.Publish(s)
	if s.Incarnation() != before {
		select {
		case m.newIncarnation <- struct{}{}:
		default:
		}
	}
}

// Snapshot implements [raft.FSM]. Raft labels a snapshot with its own applied index, so none is taken
// while the replayed state is ahead of that index.
func (m *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if m.raftIndex < m.replayedIndex {
		return nil, raft.ErrNothingNewToSnapshot
	}
	if m.lowSpace != nil && m.lowSpace() {
		return fsmSnapshot{m.hub.Snapshot().WithoutPast(), &m.lastSnapshotSize}, nil // the reserved space excludes watch history
	}
	return fsmSnapshot{m.hub.Snapshot(), &m.lastSnapshotSize}, nil
}

// Restore implements [raft.FSM].
func (m *fsm) Restore(r io.ReadCloser) error {
	s, err := journal.DecodeState(r, m.decode)
	if err != nil {
		return err
	}
	m.publish(s)
	m.replayedIndex = 0
	return r.Close()
}

type fsmSnapshot struct {
	state *journal.State
	size  *atomic.Int64 // receives the written size
}

// Persist implements [raft.FSMSnapshot].
func (s fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	var n byteCounter
	if err := s.state.Encode(io.MultiWriter(sink, &n)); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	s.size.Store(int64(n))
	return sink.Close()
}

// Release implements [raft.FSMSnapshot].
func (s fsmSnapshot) Release() {}

type byteCounter int64

// Write implements [io.Writer].
func (c *byteCounter) Write(b []byte) (int, error) {
	*c += byteCounter(len(b))
	return len(b), nil
}
