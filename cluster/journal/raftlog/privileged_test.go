//go:build integration

package raftlog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/suite"
	"github.com/troupe-sh/troupe/internal/must"
)

// Another process repeatedly fills a real file system. Writes that need no more space keep succeeding, also after a
// restart, and nothing is lost. Ordinary writes need 20% of the disk free. Deletions and changes marked Vital may use
// the reserve, 4 MiB of preallocated log.
func TestADiskThatFillsUp(t *testing.T) {
	// Snapshots omit the watch history while the disk is nearly full, and grow to about 17 MB afterwards.
	// The disk fits three (two kept, one spare) with 20% free.
	mount := mountSmall(t, "128m")
	options := Options{
		Dir: filepath.Join(mount, "journal"), Decode: suite.Decode, Log: testLog(t),
		SegmentSize: 256 << 10, SnapshotBytes: 1 << 20,
		Room: Room{Percent: 20, Reserve: 4 << 20},
	}
	// An earlier release reserved space with a separate file.
	old := filepath.Join(options.Dir, "reserve")
	if err := errors.Join(os.MkdirAll(options.Dir, 0o700), os.WriteFile(old, make([]byte, 4<<20), 0o600)); err != nil {
		t.Fatal(err)
	}
	j, err := Open(options)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(old); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the old reserve is there: %v", err)
	}
	epoch := suite.Led(t, j)
	value := make([]byte, 10_000)
	written := 0
	set := func(n int) error {
		return suite.Propose(t, j, epoch, journal.Change{Key: suite.Pod(fmt.Sprint(n)), Value: value})
	}
	for ; written < 200; written++ {
		if err := set(written); err != nil {
			t.Fatal(err)
		}
	}
	awaitReserve := func() {
		t.Helper()
		must.Eventually(t, waitTimeout, "space is preallocated for the log and a snapshot", func() bool {
			j.snapshots.mu.Lock()
			defer j.snapshots.mu.Unlock()
			return j.wal.reserveLeft() >= 4<<20 && j.snapshots.reserved > int64(written*len(value))
		})
	}
	awaitReserve()

	big := fillUp(t, mount)
	if err := set(written); !errors.Is(err, journal.ErrNoRoom) {
		t.Fatalf("full: got %v, want %v", err, journal.ErrNoRoom)
	}
	// Write far more than the reserve, so that the log is compacted on the full disk.
	status := journal.Change{Key: suite.Pod("status"), Vital: true}
	churn := func() {
		t.Helper()
		for n := range 1500 {
			status.Value = fmt.Appendf(value[:9000:9000], "%d", n)
			if err := suite.Propose(t, j, epoch, status); err != nil {
				t.Fatalf("full disk: vital write %d: %v", n, err)
			}
			if n%100 == 0 {
				fillUp(t, mount)
			}
		}
	}
	// Hold back the next snapshot until the reserve is used up (diskspace_test.go).
	delaySnapshot(j)
	churn()
	if err := suite.Propose(t, j, epoch, suite.Delete("0")); err != nil {
		t.Fatalf("full: delete: %v", err)
	}
	if err := j.VerifyLeader(t.Context()); err != nil {
		t.Fatalf("leadership: %v", err)
	}
	// A restart on the full disk.
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	fillUp(t, mount)
	if j, err = Open(options); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := j.Close(); err != nil {
			t.Error(err)
		}
	}()
	epoch = suite.Led(t, j)
	// Object 0 was deleted and "status" was added, so the count is unchanged.
	if n := len(j.Hub().List("pods", "")); n != written {
		t.Errorf("%d objects, want %d", n, written)
	}
	churn()

	if err := os.Remove(big); err != nil {
		t.Fatal(err)
	}
	for end := written + 100; written < end; written++ {
		if err := set(written); err != nil {
			t.Fatalf("after space was freed: %v", err)
		}
	}
	if n := len(j.Hub().List("pods", "")); n != written {
		t.Errorf("%d objects, want %d", n, written)
	}
	awaitReserve()
}
