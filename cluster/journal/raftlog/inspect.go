package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/troupe-sh/troupe/internal/checkedjson"
)

// This file detects data loss before Raft starts. It compares what can be read from the snapshots, the log
// and the ballot (the file with Raft's term and vote) with the evidence of what was once stored, chiefly
// the watermark: a separate file that records the journal's durable progress.

// DamageError reports a journal that has lost data which it had stored durably.
type DamageError struct {
	Dir    string
	Causes []string
}

// Error implements error.
func (e *DamageError) Error() string {
	return fmt.Sprintf("the journal in %s is damaged: %s", e.Dir, strings.Join(e.Causes, "; "))
}

// Is makes the error match other reports of damage in this package.
func (e *DamageError) Is(target error) bool { return target == errDamaged }

const lostBallot = "its ballot, which holds the Raft term and vote, is missing, corrupt or an older copy"

// inspection is the result of reading every file of a journal without changing any.
type inspection struct {
	dir       string
	watermark watermark

	ballot        ballotSlot // Raft's stable store; zero if its file is missing or corrupt
	ballotCorrupt bool

	snapshot *snapshotMeta // the newest intact one; nil if there is none
	segments []segmentSpan // in order

	readableIndex uint64 // the snapshot and the log cover all entries up to this index
	requiredIndex uint64 // the highest index that is known to have been stored

	corruptSnapshots []string // snapshots that fail verification, relative to dir
	obsoleteSegments []string // segments that Raft cannot use and the snapshot makes unnecessary
}

// segmentSpan is the range of entries that a segment file holds without a gap.
type segmentSpan struct {
	name        string // relative to the journal's directory
	start, last uint64 // last is start-1 if no entry is readable
}

// inspect reads the journal in dir. mark is its watermark.
func inspect(dir string, mark watermark) (*inspection, error) {
	i := &inspection{dir: dir, watermark: mark}
	applied, err := readOptional(filepath.Join(dir, appliedFile))
	if err != nil {
		return nil, err
	}
	i.requiredIndex = max(mark.Index, parseAppliedIndex(applied))
	ballot, err := readOptional(filepath.Join(dir, ballotFile))
	if err != nil {
		return nil, err
	}
	i.ballot, err = parseBallot(ballot)
	i.ballotCorrupt = err != nil
	if err := errors.Join(i.readSnapshots(), i.readSegments()); err != nil {
		return nil, err
	}
	i.findReadable()
	return i, nil
}

func readOptional(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return data, err
}

func listOptional(dir string) ([]fs.DirEntry, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return entries, err
}

func (i *inspection) readSnapshots() error {
	entries, err := listOptional(filepath.Join(i.dir, snapshotsDir))
	if err != nil {
		return err
	}
	for _, e := range entries {
		var term, index uint64
		if _, err := fmt.Sscanf(e.Name(), "%d-%d-", &term, &index); err != nil || strings.HasSuffix(e.Name(), tmpSuffix) {
			continue
		}
		i.requiredIndex = max(i.requiredIndex, index)
		name := filepath.Join(snapshotsDir, e.Name())
		meta, err := verifySnapshot(filepath.Join(i.dir, name))
		switch {
		case err != nil && !errors.Is(err, errDamaged) && !errors.Is(err, fs.ErrNotExist):
			return err
		case err != nil || meta.ID != e.Name() || meta.Term != term || meta.Index != index:
			i.corruptSnapshots = append(i.corruptSnapshots, name)
		case i.snapshot == nil || meta.Index >= i.snapshot.Index:
			i.snapshot = meta
		}
	}
	return nil
}

// verifySnapshot compares the snapshot in dir with its checksums.
func verifySnapshot(dir string) (*snapshotMeta, error) {
	text, err := os.ReadFile(filepath.Join(dir, metaFile))
	if err != nil {
		return nil, err
	}
	var meta snapshotMeta
	if err := checkedjson.Unmarshal(text, &meta); err != nil {
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	f, err := os.Open(filepath.Join(dir, stateFile))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	sum := crc64.New(crc64.MakeTable(crc64.ECMA))
	size, err := io.Copy(sum, f)
	if err == nil && (size != meta.Size || !bytes.Equal(sum.Sum(nil), meta.CRC)) {
		err = errDamaged
	}
	return &meta, err
}

func (i *inspection) readSegments() error {
	entries, err := listOptional(filepath.Join(i.dir, logDir)) // sorted, and so are the indexes
	if err != nil {
		return err
	}
	for _, e := range entries {
		start, ok, err := segmentStart(e.Name())
		if err != nil {
			return err
		}
		if !ok {
			continue
		}
		name := filepath.Join(logDir, e.Name())
		data, err := os.ReadFile(filepath.Join(i.dir, name))
		if err != nil {
			return err
		}
		offsets, end := scanRecords(data, start)
		span := segmentSpan{name: name, start: start, last: start + uint64(len(offsets)) - 1}
		i.requiredIndex = max(i.requiredIndex, start-1)
		// Unreadable bytes at the end may be an interrupted write, which is no loss. An intact record of a later
		// batch among them, however, proves that the unreadable entry had been synced.
		if rest := data[end:]; !allZero(rest) {
			if index, ok := findLaterBatch(rest, span.last+1); ok {
				i.requiredIndex = max(i.requiredIndex, index)
			}
		}
		if n := len(i.segments); n > 0 { // a failed write may have left entries that this segment replaces
			i.segments[n-1].last = min(i.segments[n-1].last, start-1)
		}
		i.segments = append(i.segments, span)
	}
	return nil
}

// findReadable determines how far the log continues the snapshot, and which segments are obsolete.
func (i *inspection) findReadable() {
	if i.snapshot != nil {
		i.readableIndex = i.snapshot.Index
	}
	firstUsable := 0 // first segment after the last gap
	for n, s := range i.segments {
		if s.start <= i.readableIndex+1 {
			i.readableIndex = max(i.readableIndex, s.last)
		}
		if n > 0 && i.segments[n-1].last+1 != s.start {
			firstUsable = n
		}
	}
	if n := len(i.segments); n > 0 && i.segments[n-1].last < i.readableIndex {
		firstUsable = n // the log ends before the snapshot, so all segments are obsolete
	}
	for _, s := range i.segments[:firstUsable] {
		i.obsoleteSegments = append(i.obsoleteSegments, s.name)
	}
}

// catchingUp reports whether the server has yet to receive the journal from a leader.
func (i *inspection) catchingUp() bool { return i.ballot.getString(catchUpKey) != "" }

// ballotLost reports whether the ballot is missing, unreadable or an older copy.
func (i *inspection) ballotLost() bool {
	olderCopy := i.ballot.generation < i.watermark.Generation
	missing := i.readableIndex > 0 && i.ballot.getString(serverKey) == ""
	return i.ballotCorrupt || olderCopy || missing
}

// damage returns a [*DamageError] if the journal has lost data that cannot be regenerated.
func (i *inspection) damage(o Options) error {
	var causes []string
	// Creating a journal writes term 1 before the first entry.
	existed := o.Existed || i.watermark.Term > 1 || i.ballot.term() > 1
	repairable := !o.HasPeers && i.readableIndex > 0 // a forgotten vote matters only to other servers
	switch {
	case i.readableIndex < i.requiredIndex:
		causes = append(causes, fmt.Sprintf("log entries up to %d were stored, but entry %d is missing or unreadable", i.requiredIndex, i.readableIndex+1))
		for _, name := range i.corruptSnapshots {
			causes = append(causes, name+" is corrupt")
		}
	case i.readableIndex == 0 && existed && !i.catchingUp():
		causes = append(causes, "it has no log and no snapshot, although this node has stored data before")
	case o.Outdated != "" && !i.catchingUp():
		causes = append(causes, o.Outdated)
	case i.catchingUp() && i.ballot.getString(rebuiltKey) != "" && !o.HasPeers:
		causes = append(causes, "it was being rebuilt, and no other server is left to rebuild it from")
	case i.ballot.getString(divergedKey) != "":
		causes = append(causes, "its checksum differs from that of a majority of the servers")
	case i.ballotLost() && (i.readableIndex > 0 || existed) && !repairable:
		causes = append(causes, lostBallot)
	}
	if causes == nil {
		return nil
	}
	return &DamageError{Dir: i.dir, Causes: causes}
}
