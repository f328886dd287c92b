package raftlog

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"

	"github.com/hashicorp/raft"
)

// appliedIndexFile stores the last applied log index with its CRC-32C. Raft does not persist its
// commit index, and needs a quorum to learn it again. The file is not synced: after a host crash it
// may lag, but it still names a committed entry.
type appliedIndexFile struct {
	f      *os.File
	writes writeTimer
}

const appliedIndexSize = 12

func openAppliedIndex(path string) (*appliedIndexFile, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	return &appliedIndexFile{f: f}, nil
}

func (m *appliedIndexFile) set(index uint64) error {
	data := endian.AppendUint64(make([]byte, 0, appliedIndexSize), index)
	data = endian.AppendUint32(data, crc32.Checksum(data, castagnoli))
	m.writes.begin()
	_, err := m.f.WriteAt(data, 0)
	m.writes.end(err)
	return err
}

// get returns the index, or 0 if the file is empty or corrupt.
func (m *appliedIndexFile) get() (uint64, error) {
	data := make([]byte, appliedIndexSize)
	if _, err := m.f.ReadAt(data, 0); errors.Is(err, io.EOF) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	return parseAppliedIndex(data), nil
}

func parseAppliedIndex(data []byte) uint64 {
	if len(data) < appliedIndexSize || crc32.Checksum(data[:8], castagnoli) != endian.Uint32(data[8:]) {
		return 0
	}
	return endian.Uint64(data)
}

// replay restores the last snapshot and reapplies the log up to the saved applied index, so that a
// restarted server has its last state even without a quorum. It returns false if the snapshot is
// unreadable and Raft must look for an older one.
func (j *Journal) replay(snapshots raft.SnapshotStore) (bool, error) {
	until, err := j.applied.get()
	if err != nil {
		return false, err
	}
	metas, err := snapshots.List()
	if err != nil {
		return false, err
	}
	from := uint64(0)
	if len(metas) > 0 {
		newest := metas[0]
		_, source, err := snapshots.Open(newest.ID)
		if err == nil {
			defer source.Close() // Restore closes it only on success
			err = j.fsm.Restore(source)
		}
		if err != nil {
			j.log.Warn("journal: cannot read the last snapshot", "snapshot", newest.ID, "error", err)
			return false, nil
		}
		from = newest.Index
	}
	for index := from + 1; index <= until; index++ {
		var log raft.Log
		if err := j.wal.GetLog(index, &log); err != nil {
			return false, fmt.Errorf("replay applied log entries: %w", err)
		}
		if log.Type == raft.LogCommand {
			j.fsm.applyEntry(&log) // an entry that is rejected now was also rejected the first time
			j.fsm.replayedIndex = index
		}
	}
	return true, nil
}
