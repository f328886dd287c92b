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

// machine applies the log to the state. raft calls it in one goroutine.
type machine struct {
	decode journal.Decoder
	hub    *journal.Hub

	// Between two snapshots lie so many bytes of log, or as many as the last one had: else each
	// change would cost more, the more there is. raft takes others, of small entries, twice a minute at most.
	every   int64
	size    atomic.Int64
	logged  int64
	taken   atomic.Int64  // bytes of log since the start
	batches atomic.Uint64 // the entries among them
	count   uint64        // those since the last snapshot
	between atomic.Uint64 // entries between the last two snapshots that were asked for
	ask     chan<- struct{}
	raised  chan<- struct{} // told when the incarnation is another

	low func() bool // the disk is nearly full; nil: never

	watermark *watermarkFile
	checksums *checksums // nil if there are no other servers to compare with

	mark     *mark
	reached  uint64 // the entry that raft applied last
	recalled uint64 // the entries up to here are in the state since the start
	log      *slog.Logger
}

var _ raft.FSM = (*machine)(nil)

// Apply implements [raft.FSM]. The result is nil or why the entry is refused.
func (m *machine) Apply(log *raft.Log) any {
	m.reached = log.Index
	if log.Index <= m.recalled {
		return nil
	}
	defer m.note()
	return m.take(log)
}

// take changes the state by one entry.
func (m *machine) take(log *raft.Log) any {
	e, err := journal.DecodeEntry(log.Data)
	if err != nil {
		// Going on without it would make this replica another than the rest.
		panic(fmt.Errorf("journal: record %d of the log: %w", log.Index, err))
	}
	m.count++
	m.batches.Add(1)
	m.taken.Add(int64(len(log.Data)))
	if m.logged += int64(len(log.Data)); m.logged >= max(m.every, m.size.Load()) {
		m.between.Store(m.count)
		m.logged, m.count = 0, 0
		select {
		case m.ask <- struct{}{}:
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

// note writes down how far the state has come.
func (m *machine) note() {
	if err := m.mark.set(m.reached); err != nil {
		m.log.Warn("journal: cannot save the applied index; if this server restarts without quorum, it will start from older state", "error", err)
	}
}

func (m *machine) publish(s *journal.State) {
	before := m.hub.Snapshot().Incarnation()
	m.watermark.stateApplied(s)
	m.hub.Publish(s)
	if s.Incarnation() != before {
		select {
		case m.raised <- struct{}{}:
		default:
		}
	}
}

// Snapshot implements [raft.FSM]. raft believes the state to be where it has
// applied it to itself, so there is none before that is so.
func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	if m.reached < m.recalled {
		return nil, raft.ErrNothingNewToSnapshot
	}
	if m.low != nil && m.low() {
		return snapshot{m.hub.Snapshot().WithoutPast(), &m.size}, nil // which is what room is kept for
	}
	return snapshot{m.hub.Snapshot(), &m.size}, nil
}

// Restore implements [raft.FSM].
func (m *machine) Restore(r io.ReadCloser) error {
	s, err := journal.DecodeState(r, m.decode)
	if err != nil {
		return err
	}
	m.publish(s)
	m.recalled = 0
	return r.Close()
}

type snapshot struct {
	state *journal.State
	size  *atomic.Int64 // is told when it is written
}

// Persist implements [raft.FSMSnapshot].
func (s snapshot) Persist(sink raft.SnapshotSink) error {
	var n counter
	if err := s.state.Encode(io.MultiWriter(sink, &n)); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	s.size.Store(int64(n))
	return sink.Close()
}

// Release implements [raft.FSMSnapshot].
func (s snapshot) Release() {}

// counter counts what is written to it.
type counter int64

// Write implements [io.Writer].
func (c *counter) Write(b []byte) (int, error) {
	*c += counter(len(b))
	return len(b), nil
}
