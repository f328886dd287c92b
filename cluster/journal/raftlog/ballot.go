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
)

// ballot is raft's stable store: its term and vote, and who this server is. It
// is one file of two slots, written in turns, so that one is whole whenever
// the other is being written, and no write needs room on the disk.
//
// raft panics when it cannot write its term. So a write is tried again until
// it succeeds: this server neither votes nor leads meanwhile, and still shows
// what it knows.
type ballot struct {
	f      *os.File
	log    *slog.Logger
	fault  func() error // tests: makes writes fail
	closed chan struct{}
	writes writeTimer

	written func(turn, term uint64) // called after each durable write; may be nil

	mu     sync.Mutex
	turn   uint64 // of the last write; its slot is turn modulo 2
	values map[string][]byte
}

// A slot is
//
//	length  uint32  of the values
//	sum     uint32  CRC-32C of what follows
//	turn    uint64
//	values  JSON
const slotSize = 4096

// raft's keys of its term, and of the term that it voted in last.
const (
	termKey     = "CurrentTerm"
	voteTermKey = "LastVoteTerm"
)

var _ raft.StableStore = (*ballot)(nil)

func openBallot(path string, log *slog.Logger) (*ballot, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	b := &ballot{f: f, log: log, closed: make(chan struct{}), values: make(map[string][]byte)}
	if err := b.read(); err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", path, err), f.Close())
	}
	return b, nil
}

func (b *ballot) read() error {
	data, err := io.ReadAll(io.LimitReader(b.f, 2*slotSize))
	if err != nil {
		return err
	}
	slot, err := parseBallot(data)
	if err != nil {
		return err
	}
	if slot.turn > 0 {
		b.turn, b.values = slot.turn, slot.values
	}
	return allocate(b.f, 2*slotSize)
}

// ballotSlot is the content of one write of the ballot.
type ballotSlot struct {
	turn   uint64
	values map[string][]byte
}

func (s ballotSlot) text(key string) string { return string(s.values[key]) }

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
		if length == 0 || length > slotSize-16 || crc32.Checksum(slot[8:16+length], castagnoli) != endian.Uint32(slot[4:]) {
			continue
		}
		if turn := endian.Uint64(slot[8:]); turn > newest.turn {
			newest = ballotSlot{turn: turn}
			if err := json.Unmarshal(slot[16:16+length], &newest.values); err != nil {
				return ballotSlot{}, err
			}
		}
	}
	// The second turn's slot is empty until the second write: one bad slot is a
	// crash, two are damage.
	if newest.turn == 0 && !allZero(data[:slotSize]) && !allZero(data[slotSize:]) {
		return newest, fmt.Errorf("%w: cannot read the term and vote", errDamaged)
	}
	return newest, nil
}

// write makes values durable.
func (b *ballot) write(values map[string][]byte) error {
	text, err := json.Marshal(values)
	if err != nil {
		return err
	}
	if len(text) > slotSize-16 {
		return fmt.Errorf("record of %d bytes is too large", len(text))
	}
	slot := make([]byte, 16, slotSize)
	endian.PutUint32(slot, uint32(len(text)))
	endian.PutUint64(slot[8:], b.turn+1)
	slot = append(slot, text...)
	endian.PutUint32(slot[4:], crc32.Checksum(slot[8:], castagnoli))
	if b.fault != nil {
		if err := b.fault(); err != nil {
			return err
		}
	}
	if _, err := b.f.WriteAt(slot, int64((b.turn+1)%2)*slotSize); err != nil {
		return err
	}
	return unix.Fdatasync(int(b.f.Fd()))
}

// Set implements [raft.StableStore].
func (b *ballot) Set(key, value []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writes.begin()
	defer b.writes.end(nil)
	values := maps.Clone(b.values)
	values[string(key)] = value
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		err := b.write(values)
		if err == nil {
			b.turn++
			b.values = values
			if b.written != nil {
				b.written(b.turn, ballotSlot{values: values}.term())
			}
			return nil
		}
		b.log.Error("journal: cannot write the term or vote, trying again", "file", b.f.Name(), "error", err)
		select {
		case <-time.After(pause):
		case <-b.closed:
			if string(key) == termKey {
				return nil // nothing else is written any more that could rest on it
			}
			return fmt.Errorf("write %s: %w", b.f.Name(), err)
		}
	}
}

// text is a value of ours.
func (b *ballot) text(key string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return string(b.values[key])
}

// Get implements [raft.StableStore].
func (b *ballot) Get(key []byte) ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.values[string(key)], nil
}

// SetUint64 implements [raft.StableStore]. The term of a vote goes to the disk
// with the candidate, which raft sets right after it and before it answers: on a
// slow disk each write counts in an election.
func (b *ballot) SetUint64(key []byte, value uint64) error {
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
func (b *ballot) GetUint64(key []byte) (uint64, error) {
	value, err := b.Get(key)
	if err != nil || len(value) == 0 {
		return 0, err
	}
	if len(value) != 8 {
		return 0, fmt.Errorf("%s: %s is not a number", b.f.Name(), key)
	}
	return endian.Uint64(value), nil
}

// release lets go of writes that do not succeed. Call it before raft is shut down.
func (b *ballot) release() { close(b.closed) }

// Close closes the file.
func (b *ballot) Close() error { return b.f.Close() }
