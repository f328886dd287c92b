package raftlog

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"

	"github.com/hashicorp/raft"
)

// mark is the file that says how much of the log this server has applied: an
// index and its CRC-32C. Raft itself forgets it, and learns again from a
// majority what is committed. The mark is not synced: after a crash of the
// machine it may be behind, which is true as well.
type mark struct {
	f      *os.File
	writes writeTimer
}

const markSize = 12

func openMark(path string) (*mark, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	return &mark{f: f}, nil
}

func (m *mark) set(index uint64) error {
	data := endian.AppendUint64(make([]byte, 0, markSize), index)
	data = endian.AppendUint32(data, crc32.Checksum(data, castagnoli))
	m.writes.begin()
	_, err := m.f.WriteAt(data, 0)
	m.writes.end(err)
	return err
}

// get is 0 if nothing readable was written.
func (m *mark) get() (uint64, error) {
	data := make([]byte, markSize)
	if _, err := m.f.ReadAt(data, 0); errors.Is(err, io.EOF) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	return parseMark(data), nil
}

// parseMark returns the index in a mark file, or 0 if the file is damaged.
func parseMark(data []byte) uint64 {
	if len(data) < markSize || crc32.Checksum(data[:8], castagnoli) != endian.Uint32(data[8:]) {
		return 0
	}
	return endian.Uint64(data)
}

// recall brings the replica to where it was when this server last ran, so that
// it shows what it knew also while no majority can be asked. It returns false
// if raft has to look for a snapshot that can be read.
func (j *Journal) recall(snapshots raft.SnapshotStore) (bool, error) {
	until, err := j.mark.get()
	if err != nil {
		return false, err
	}
	taken, err := snapshots.List()
	if err != nil {
		return false, err
	}
	from := uint64(0)
	if len(taken) > 0 {
		_, source, err := snapshots.Open(taken[0].ID)
		if err == nil {
			defer source.Close() // Restore has, unless it failed
			err = j.machine.Restore(source)
		}
		if err != nil {
			j.log.Warn("journal: cannot read the last snapshot", "snapshot", taken[0].ID, "error", err)
			return false, nil
		}
		from = taken[0].Index
	}
	for index := from + 1; index <= until; index++ {
		var log raft.Log
		if err := j.disk.GetLog(index, &log); err != nil {
			return false, fmt.Errorf("replay applied log entries: %w", err)
		}
		if log.Type == raft.LogCommand {
			j.machine.take(&log)
			j.machine.recalled = index
		}
	}
	return true, nil
}
