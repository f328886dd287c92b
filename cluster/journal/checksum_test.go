package journal_test

import (
	"bytes"
	"testing"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/suite"
)

// Servers compare checksums to detect a diverged replica. suite.Set(name, value) stores a pod, and each change takes
// the next sequence number. So s has only a=1, with resource version 3, and is at sequence number 4. Raised returns the
// state as after a restore, in the next incarnation.
func TestChecksum(t *testing.T) {
	state := func(changes ...journal.Change) *journal.State {
		t.Helper()
		s, err := journal.NewState(suite.Decode).Amended(changes)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	deletion := journal.Change{Key: suite.Pod("gone")}
	s := state(suite.Set("gone", "1"), suite.Set("a", "0"), suite.Set("a", "1"), deletion)
	// Servers of different releases compare this value.
	if want := uint64(0x1dbf2dfeb077a686); s.Checksum() != want {
		t.Errorf("checksum %#x, want %#x", s.Checksum(), want)
	}

	var snapshot bytes.Buffer
	if err := s.Encode(&snapshot); err != nil {
		t.Fatal(err)
	}
	if decoded, err := journal.DecodeState(&snapshot, suite.Decode); err != nil || decoded.Checksum() != s.Checksum() {
		t.Errorf("a snapshot changes the checksum, or fails: %v", err)
	}
	// Each state differs from s in one respect. Deleting a missing object only uses up a sequence number.
	for name, other := range map[string]*journal.State{
		"value":       state(deletion, deletion, suite.Set("a", "2"), deletion),
		"name":        state(deletion, deletion, suite.Set("b", "1"), deletion),
		"version":     state(deletion, suite.Set("a", "1"), deletion, deletion),
		"sequence":    state(deletion, deletion, suite.Set("a", "1")),
		"incarnation": s.Raised(),
	} {
		if other.Checksum() == s.Checksum() {
			t.Errorf("another %s has the same checksum", name)
		}
	}
}
