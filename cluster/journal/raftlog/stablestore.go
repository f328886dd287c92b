package raftlog

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"maps"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/backoff"
)

// stableStore keeps Raft's term and vote, and this server's identity, in the ballot file. The file has
// two preallocated slots that are written alternately, so one always survives a torn write and no
// write needs free space.
//
// Raft panics if it cannot persist its term, so writes are retried until they succeed. Meanwhile the
// server neither votes nor leads, but still serves its replica.
type stableStore struct {
	f      *os.File
	log    *slog.Logger
	fault  func() error // injects write errors in tests
	closed chan struct{}
	writes writeTimer

	onWrite func(generation, term uint64) // called after each durable write; may be nil

	mu         sync.Mutex
	generation uint64 // counts writes; the last one is in slot generation%2
	values     map[string][]byte
}

// A slot is
//
//	length      uint32  of the values
//	sum         uint32  CRC-32C of what follows
//	generation  uint64
//	values      JSON
const (
	slotSize       = 4096
	slotHeaderSize = 16 // length, sum and generation
)

// Raft's keys for the current term and the term of the last vote.
const (
	termKey     = "CurrentTerm"
	voteTermKey = "LastVoteTerm"
)

var _ raft.StableStore = (*stableStore)(nil)

func openStableStore(path string, log *slog.Logger) (*stableStore, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	b := &stableStore{f: f, log: log, closed: make(chan struct{}), values: make(map[string][]byte)}
	if err := b.read(); err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", path, err), f.Close())
	}
	return b, nil
}

func (b *stableStore) read() error {
	data, err := io.ReadAll(io.LimitReader(b.f, 2*slotSize))
	if err != nil {
		return err
	}
	slot, err := parseBallot(data)
	if err != nil {
		return err
	}
	if slot.generation > 0 {
		b.generation, b.values = slot.generation, slot.values
	}
	return allocate(b.f, 2*slotSize)
}

// ballotSlot is the content of one write of the ballot.
type ballotSlot struct {
	generation uint64
	values     map[string][]byte
}

func (s ballotSlot) getString(key string) string { return string(s.values[key]) }

func (s ballotSlot) term() uint64 {
	if value := s.values[termKey]; len(value) == 8 {
		return endian.Uint64(value)
	}
	return 0
}

// parseBallot returns the newest intact slot of a ballot file; the zero slot if none was written.
func parseBallot(file []byte) (newest ballotSlot, err error) {
	data := make([]byte, 2*slotSize)
	copy(data, file)
	for _, slot := range [][]byte{data[:slotSize], data[slotSize:]} {
		length := endian.Uint32(slot)
		if length == 0 || length > slotSize-slotHeaderSize {
			continue
		}
		end := slotHeaderSize + length
		if crc32.Checksum(slot[8:end], castagnoli) != endian.Uint32(slot[4:]) {
			continue
		}
		if generation := endian.Uint64(slot[8:]); generation > newest.generation {
			newest = ballotSlot{generation: generation}
			if err := json.Unmarshal(slot[slotHeaderSize:end], &newest.values); err != nil {
				return ballotSlot{}, err
			}
		}
	}
	// One slot stays empty until the second write. One bad slot is a torn write; two are corruption.
	if newest.generation == 0 && !allZero(data[:slotSize]) && !allZero(data[slotSize:]) {
		return newest, fmt.Errorf("%w: cannot read the term and vote", errDamaged)
	}
	return newest, nil
}

// write makes values durable.
func (b *stableStore) write(values map[string][]byte) error {
	text, err := json.Marshal(values)
	if err != nil {
		return err
	}
	if len(text) > slotSize-slotHeaderSize {
		return fmt.Errorf("record of %d bytes is too large", len(text))
	}
	slot := make([]byte, slotHeaderSize, slotSize)
	endian.PutUint32(slot, uint32(len(text)))
	endian.PutUint64(slot[8:], b.generation+1)
	slot = append(slot, text...)
	endian.PutUint32(slot[4:], crc32.Checksum(slot[8:], castagnoli))
	if b.fault != nil {
		if err := b.fault(); err != nil {
			return err
		}
	}
	if _, err := b.f.WriteAt(slot, int64((b.generation+1)%2)*slotSize); err != nil {
		return err
	}
	return unix.Fdatasync(int(b.f.Fd()))
}

// Set implements [raft.StableStore].
func (b *stableStore) Set(key, value []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writes.begin()
	defer b.writes.end(nil)
	values := maps.Clone(b.values)
	values[string(key)] = value
	const initialDelay = 10 * time.Millisecond
	for pause := initialDelay; ; pause = backoff.Next(pause, initialDelay, time.Second) {
		err := b.write(values)
		if err == nil {
			b.generation++
			b.values = values
			if b.onWrite != nil {
				b.onWrite(b.generation, ballotSlot{values: values}.term())
			}
			return nil
		}
		b.log.Error("journal: cannot write the term or vote, trying again", "file", b.f.Name(), "error", err)
		select {
		case <-time.After(pause):
		case <-b.closed:
			if string(key) == termKey {
				return nil // avoids Raft's panic; safe, because no later write can depend on this term
			}
			return fmt.Errorf("write %s: %w", b.f.Name(), err)
		}
	}
}

func (b *stableStore) getString(key string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return string(b.values[key])
}

// Get implements [raft.StableStore].
func (b *stableStore) Get(key []byte) ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.values[string(key)], nil
}

// SetUint64 implements [raft.StableStore]. A vote's term is only buffered: Raft sets the candidate
// next, before it responds, and that write persists both. This shortens elections on slow disks.
func (b *stableStore) SetUint64(key []byte, value uint64) error {
	if string(key) == voteTermKey {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.values = maps.Clone(b.values)
		b.values[voteTermKey] = endian.AppendUint64(nil, value)
		return nil
	}
	return b.Set(key, endian.AppendUint64(nil, value))
}

// GetUint64 implements [raft.StableStore].
func (b *stableStore) GetUint64(key []byte) (uint64, error) {
	value, err := b.Get(key)
	if err != nil || len(value) == 0 {
		return 0, err
	}
	if len(value) != 8 {
		return 0, fmt.Errorf("%s: %s is not a number", b.f.Name(), key)
	}
	return endian.Uint64(value), nil
}

// stopRetries unblocks failing writes. Call it before shutting Raft down.
func (b *stableStore) stopRetries() { close(b.closed) }

// Close closes the file.
func (b *stableStore) Close() error { return b.f.Close() }
