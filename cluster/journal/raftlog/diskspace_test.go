package raftlog

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// On a nearly full disk, the journal accepts only vital writes, such as deletions. They go into the reserve:
// preallocated log segments, which a compaction refills. r.check(size, vital) admits or rejects a write, and returns a
// channel to wait on if a compaction may help.
//
// DefaultRoom has a reserve of 64 MiB, so its last quarter is 16 MiB. The two functions passed to newSpaceMonitor
// return the bytes left in the reserve and the bytes logged so far. The monitor requests a compaction, which is a Raft
// snapshot, on the channel compact.

// Ordinary writes need 5% of the disk to be free, or 1 GiB if that is less. Vital ones are admitted until the reserve
// is down to its last quarter.
func TestWritesAreAdmittedByFreeSpace(t *testing.T) {
	t.Parallel()
	const mb, gb, tb = uint64(1 << 20), uint64(1 << 30), uint64(1 << 40)
	var free, total uint64
	var reserveBytes, logged int64
	compact := make(chan struct{}, 1)
	room := DefaultRoom()
	room.Stat = func(string) (uint64, uint64, error) { return free, total, nil }
	r := newSpaceMonitor(room, t.TempDir(), func() int64 { return reserveBytes }, func() int64 { return logged }, compact, testLog(t))
	for _, step := range []struct {
		what            string
		free, total     uint64
		reserveBytes    uint64
		ordinary, vital bool // whether each kind of write is admitted
	}{
		{"plenty", gb, 4 * gb, 80 * mb, true, true},
		{"a small disk", 60 * mb, gb, 80 * mb, true, true},
		{"a small disk that is nearly full", 50 * mb, gb, 80 * mb, false, true},
		{"a full disk", 0, gb, 80 * mb, false, true},
		{"the reserve is used up too", 0, gb, 16 * mb, false, false},
		{"free space again", gb, 4 * gb, 16 * mb, true, true},
		{"4 TB with 200 GB free", 200 * gb, 4 * tb, 80 * mb, true, true},
		{"4 TB with 2 GB free", 2 * gb, 4 * tb, 80 * mb, true, true},
		{"4 TB with less than 1 GB free", gb - 1, 4 * tb, 80 * mb, false, true},
	} {
		free, total, reserveBytes = step.free, step.total, int64(step.reserveBytes)
		_, ordinary := r.check(100, false)
		_, vital := r.check(100, true)
		if ordinary == nil != step.ordinary || vital == nil != step.vital || r.isLow() == step.ordinary {
			t.Errorf("%s: ordinary write: %v, vital write: %v, low: %t; want admitted: %t and %t", step.what, ordinary, vital, r.isLow(), step.ordinary, step.vital)
		}
		for _, err := range []error{ordinary, vital} {
			if err != nil && !errors.Is(err, journal.ErrNoRoom) {
				t.Errorf("%s: got %v, want ErrNoRoom", step.what, err)
			}
		}
	}
	if len(compact) == 0 {
		t.Error("no compaction was requested")
	}
}

// A vital write waits for a compaction, and is rejected if that frees no space. A compaction is repeated only after
// another 16 MiB have been logged, or after minCompactInterval (10 seconds).
func TestCompactionRefillsTheReserve(t *testing.T) {
	t.Parallel()
	var reserveBytes, logged int64
	compact := make(chan struct{}, 1)
	room := DefaultRoom()
	room.Stat = func(string) (uint64, uint64, error) { return 0, 1 << 30, nil }
	r := newSpaceMonitor(room, t.TempDir(), func() int64 { return reserveBytes }, func() int64 { return logged }, compact, testLog(t))
	// check tries a vital write. The booleans are whether it gets a channel to wait on, and whether it gets an error.
	check := func(what string, waits, refused bool) <-chan struct{} {
		t.Helper()
		wait, err := r.check(100, true)
		if wait != nil != waits || err != nil != refused {
			t.Fatalf("%s: wait %v, %v; want waiting: %t, an error: %t", what, wait, err, waits, refused)
		}
		return wait
	}
	wait := check("the log is full", true, true)
	<-compact
	endCompaction := r.beginCompaction()
	logged += 40 << 20
	check("a snapshot is being taken", true, true)
	reserveBytes = 20 << 20
	check("the reserve is partly refilled", false, false)
	endCompaction()
	<-wait
	check("the snapshot is over", false, false)

	reserveBytes = 0
	wait = check("full again, by what was logged meanwhile", true, true)
	<-compact
	r.beginCompaction()()
	<-wait
	check("the snapshot freed nothing", false, true)
	if len(compact) > 0 {
		t.Error("another snapshot was requested, although it would free nothing either")
	}
}

// A slow snapshot that frees nothing is not repeated immediately. A snapshot that started before the
// disk was full is repeated, because it retains more of the log.
func TestSnapshotsOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		free := uint64(1 << 30)
		compact := make(chan struct{}, 1)
		room := DefaultRoom()
		room.Stat = func(string) (uint64, uint64, error) { return free, 1 << 30, nil }
		none := func() int64 { return 0 }
		r := newSpaceMonitor(room, t.TempDir(), none, none, compact, testLog(t))
		if _, err := r.check(100, true); err != nil {
			t.Fatal(err)
		}
		endCompaction := r.beginCompaction()
		free = 0
		first, _ := r.check(100, true)
		endCompaction()
		<-first
		<-compact // requested again
		endCompaction = r.beginCompaction()
		second, _ := r.check(100, true)
		time.Sleep(3 * minCompactInterval)
		endCompaction()
		<-second
		if wait, err := r.check(100, true); wait != nil || !errors.Is(err, journal.ErrNoRoom) || len(compact) > 0 {
			t.Errorf("waits: %t, error %v, %d compactions requested; want only ErrNoRoom", wait != nil, err, len(compact))
		}
		time.Sleep(2 * minCompactInterval)
		if wait, _ := r.check(100, true); wait == nil || len(compact) != 1 {
			t.Error("no compaction was requested after minCompactInterval")
		}
	})
}

// mountSmall mounts a file system of that size, which a test may fill.
func mountSmall(t *testing.T, size string) string {
	t.Helper()
	mount := t.TempDir()
	if err := unix.Mount("tmpfs", mount, "tmpfs", 0, "size="+size); err != nil {
		t.Fatalf("mount a tmpfs: %v (this test needs root)", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(mount, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return mount
}

// fillUp takes every byte that is left of dir's disk.
func fillUp(t *testing.T, dir string) (file string) {
	t.Helper()
	file = filepath.Join(dir, "big")
	f, err := os.OpenFile(file, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for block := make([]byte, 4096); ; {
		if _, err := f.Write(block); errors.Is(err, unix.ENOSPC) {
			return file
		} else if err != nil {
			t.Fatal(err)
		}
	}
}

// delaySnapshot delays the next snapshot until the log's reserve is used up.
func delaySnapshot(j *Journal) {
	j.snapshots.mu.Lock()
	go func() {
		defer j.snapshots.mu.Unlock()
		for tick := time.Tick(time.Millisecond); j.wal.reserveLeft() >= int64(j.space.Reserve)/4+10_000; {
			<-tick
		}
	}()
}
