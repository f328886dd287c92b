package raftlog

import (
	"bytes"
	"io"
	"testing"

	"github.com/hashicorp/raft"
)

// A follower can be slow to receive a snapshot. Its content must stay intact although newer snapshots replace it.
func TestASnapshotIsReadWhileNewerOnesAreWritten(t *testing.T) {
	t.Parallel()
	s, err := openSnapshots(t.TempDir(), testLog(t))
	if err != nil {
		t.Fatal(err)
	}
	const size = 1 << 20
	index := uint64(0)
	write := func() []byte {
		t.Helper()
		index++
		text := bytes.Repeat([]byte{byte(index)}, size)
		// The three arguments of 1 are the snapshot's format version, its term and its configuration's index.
		k, err := s.Create(1, index, 1, raft.Configuration{}, 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := k.Write(text); err != nil {
			t.Fatal(err)
		}
		if err := k.Close(); err != nil {
			t.Fatal(err)
		}
		return text
	}
	write()
	want := write()
	all, err := s.List()
	if err != nil {
		t.Fatal(err)
	}
	// The list is newest first, so this opens the second snapshot.
	_, file, err := s.Open(all[0].ID)
	if err != nil {
		t.Fatal(err)
	}
	for range 4 {
		write()
	}
	got, err := io.ReadAll(file)
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("%d bytes that begin with %x, %v; want %d of %x", len(got), got[:1], err, len(want), want[:1])
	}
	if err := file.Close(); err != nil || len(s.readers) > 0 || s.writers != 0 {
		t.Errorf("Close returned %v, with the readers %v and %d writers; want none", err, s.readers, s.writers)
	}
}
