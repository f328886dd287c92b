package raftlog

import (
	"iter"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// salvage is everything that can be read from a journal, whether or not it is damaged.
type salvage struct {
	state       *journal.State
	index, term uint64 // of the last entry read
	servers     []raft.Server
}

// salvage applies the log to the newest intact snapshot, up to the first missing entry.
// It includes entries that were stored and never committed.
func (i *inspection) salvage(decode journal.Decoder) (*salvage, error) {
	s := &salvage{state: journal.NewState(decode)}
	if meta := i.snapshot; meta != nil {
		f, err := os.Open(filepath.Join(i.dir, snapshotsDir, meta.ID, stateFile))
		if err != nil {
			return nil, err
		}
		defer f.Close()
		if s.state, err = journal.DecodeState(f, decode); err != nil {
			return nil, err
		}
		s.index = meta.Index
		s.term = meta.Term
		s.servers = meta.Configuration.Servers
	}
	for n, span := range i.segments {
		data, err := os.ReadFile(filepath.Join(i.dir, span.name))
		if err != nil {
			return nil, err
		}
		for log := range intactRecords(data, span.start) {
			replaced := n+1 < len(i.segments) && log.Index >= i.segments[n+1].start // left by a failed write, and stored again in the next segment
			if log.Index != s.index+1 || replaced {
				continue
			}
			if err := s.apply(log); err != nil {
				return nil, err
			}
		}
	}
	return s, nil
}

func (s *salvage) apply(log *raft.Log) error {
	s.index, s.term = log.Index, log.Term
	switch log.Type {
	case raft.LogConfiguration:
		s.servers = raft.DecodeConfiguration(log.Data).Servers
	case raft.LogCommand:
		e, err := journal.DecodeEntry(log.Data)
		if err != nil {
			return err
		}
		if next, err := s.state.Apply(log.Term, e); err == nil { // otherwise every replica refused it
			s.state = next
		}
	}
	return nil
}

// intactRecords yields the records of a segment whose checksums match, also after a damaged one.
func intactRecords(data []byte, start uint64) iter.Seq[*raft.Log] {
	return func(yield func(*raft.Log) bool) {
		maxRecords := uint64(len(data)) // a loose upper bound
		for rest := data; len(rest) >= recordHeaderSize+metaSize; {
			// The index rules out most offsets before parseRecord computes a checksum.
			index := endian.Uint64(rest[recordHeaderSize+8:]) // see diskLog for a record's layout
			plausible := index >= start && index-start < maxRecords
			if plausible {
				if size, _, _, ok := parseRecord(rest); ok {
					var log raft.Log
					if decodeRecord(rest[:size], &log) && !yield(&log) {
						return
					}
					rest = rest[size:]
					continue
				}
			}
			rest = rest[1:] // no record starts here; try the next byte
		}
	}
}
