package raftlog

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/suite"
	"github.com/troupe-sh/troupe/internal/diskprobe"
)

// A Journal is the cluster's Raft datastore, here with one server, and its Hub is the in-memory replica. suite.Led
// waits for leadership and returns the epoch that writes must carry. suite.Set(name, value) stores a pod. j.wal is the
// Raft log, and j.stable stores the term and the vote.

// disk injects disk faults into a journal.
type disk struct {
	full  atomic.Bool
	fails atomic.Int64 // how many of the next log writes fail
	lost  atomic.Bool  // every write fails

	stalled sync.RWMutex // writes wait while it is locked
}

// stat reports a disk of 100 GiB. When full, it has 100 MiB free, less than the 1 GiB that ordinary writes need.
func (d *disk) stat(string) (free, total uint64, err error) {
	if d.full.Load() {
		return 100 << 20, 100 << 30, nil
	}
	return 50 << 30, 100 << 30, nil
}

// prepare installs the fault hooks in j.
func (d *disk) prepare(j *Journal) {
	j.wal.fault = func() error {
		if d.lost.Load() || d.fails.Add(-1) >= 0 {
			return unix.ENOSPC
		}
		d.fails.Store(0)
		return d.awaitResume()
	}
	j.stable.fault = func() error {
		if d.lost.Load() {
			return unix.ENOSPC
		}
		return d.awaitResume()
	}
	j.diskProber = diskprobe.New(d.awaitResume)
}

func testLog(t testing.TB) *slog.Logger {
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// openTest opens a single-server journal in dir, with the faults of d.
func openTest(t testing.TB, dir string, d *disk) *Journal {
	t.Helper()
	r := DefaultRoom()
	r.Reserve = 1 << 20 // it is on the real disk
	r.Stat = d.stat
	j, err := open(Options{Dir: dir, Decode: suite.Decode, Log: testLog(t), Room: r, SegmentSize: 256 << 10}, d.prepare)
	if err != nil {
		t.Fatal(err)
	}
	return j
}

// The Raft journal must pass the conformance suite that it shares with the simulation's model.
func TestSuite(t *testing.T) {
	t.Parallel()
	suite.Run(t, func(t *testing.T) *suite.Subject {
		dir, d := t.TempDir(), &disk{}
		j := openTest(t, dir, d)
		return &suite.Subject{
			Journal:  j,
			LoseNext: func() { d.fails.Store(1) },
			Elect:    func() {},
			SetFull:  d.full.Store,
			Reopen: func() journal.Journal {
				if err := j.Close(); err != nil {
					t.Fatal(err)
				}
				j = openTest(t, dir, d)
				return j
			},
		}
	})
}

// While neither the log nor the term is writable, the server keeps serving its replica. It becomes
// leader again when the disk recovers.
func TestADiskThatFailsAltogether(t *testing.T) {
	t.Parallel()
	d := &disk{}
	j := openTest(t, t.TempDir(), d)
	defer j.Close()
	epoch := suite.Led(t, j)
	if err := suite.Propose(t, j, epoch, suite.Set("a", "1")); err != nil {
		t.Fatal(err)
	}
	lost := make(chan struct{}, 1)
	back := make(chan journal.Epoch, 1)
	j.Leadership(func(l journal.Leadership) {
		if !l.Leader {
			lost <- struct{}{}
		} else if l.Epoch.Term > epoch.Term {
			back <- l.Epoch
		}
	})
	tried := make(chan struct{}, 100)
	write := j.stable.fault
	j.stable.fault = func() error {
		select {
		case tried <- struct{}{}:
		default:
		}
		return write()
	}
	d.lost.Store(true)
	if err := suite.Propose(t, j, epoch, suite.Set("b", "1")); !errors.Is(err, journal.ErrUnknownOutcome) {
		t.Fatalf("got %v, want %v", err, journal.ErrUnknownOutcome)
	}
	await(t, lost, "loss of leadership")
	for range 3 {
		await(t, tried, "an attempt to write the term")
	}
	if _, ok := j.Hub().Get(suite.Pod("a")); !ok {
		t.Error("the replica lost an object")
	}
	d.lost.Store(false)
	epoch = await(t, back, "leadership")
	if err := suite.Propose(t, j, epoch, suite.Set("c", "1")); err != nil {
		t.Fatal(err)
	}
}

func TestClosingWhileTheTermCannotBeWritten(t *testing.T) {
	t.Parallel()
	d := &disk{}
	dir := t.TempDir()
	j := openTest(t, dir, d)
	epoch := suite.Led(t, j)
	if err := suite.Propose(t, j, epoch, suite.Set("a", "1")); err != nil {
		t.Fatal(err)
	}
	lost := make(chan struct{}, 1)
	j.Leadership(func(l journal.Leadership) {
		if !l.Leader {
			lost <- struct{}{}
		}
	})
	d.lost.Store(true)
	if err := suite.Propose(t, j, epoch, suite.Set("b", "1")); !errors.Is(err, journal.ErrUnknownOutcome) {
		t.Fatalf("got %v, want %v", err, journal.ErrUnknownOutcome)
	}
	await(t, lost, "loss of leadership")
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	d.lost.Store(false)
	j = openTest(t, dir, d)
	defer j.Close()
	suite.Led(t, j)
	if _, ok := j.Hub().Get(suite.Pod("a")); !ok {
		t.Error("an acknowledged write is lost")
	}
}

func await[T any](t testing.TB, c <-chan T, what string) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(time.Minute):
		t.Fatalf("timed out waiting for %s", what)
		panic("unreachable")
	}
}

func TestTheDirectoryIsLocked(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	j := openTest(t, dir, &disk{})
	defer j.Close()
	if _, err := Open(Options{Dir: dir, Decode: suite.Decode, Log: testLog(t)}); !errors.Is(err, unix.EWOULDBLOCK) {
		t.Fatalf("a second Open returned %v, want EWOULDBLOCK", err)
	}
}

// After VerifyLeader succeeds, a read sees every acknowledged write, even right after a start.
func TestAReadAfterAStartSeesEverything(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for round := range 5 {
		j := openTest(t, dir, &disk{})
		changes := make(chan journal.Leadership, 8)
		j.Leadership(func(l journal.Leadership) { changes <- l })
		now := await(t, changes, "leadership")
		for !now.Leader {
			now = await(t, changes, "leadership")
		}
		for i := range 300 {
			err := j.Propose(t.Context(), journal.Entry{
				Epoch: now.Epoch, Base: j.Hub().Seq(), Time: 1,
				Changes: []journal.Change{{Key: api.Key{Resource: "configmaps", Namespace: "default", Name: fmt.Sprint(round, "-", i)}, Value: []byte("v")}},
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		last := j.Hub().Seq()
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
		j = openTest(t, dir, &disk{})
		for err := errors.New("not asked yet"); err != nil; {
			if err = j.VerifyLeader(t.Context()); err != nil && !errors.Is(err, journal.ErrNotLeader) {
				t.Fatal(err)
			}
		}
		if now := j.Hub().Seq(); now < last {
			t.Errorf("a read sees %d of %d changes", now, last)
		}
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestClosedAsSoonAsOpened(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for range 30 {
		if err := openTest(t, dir, &disk{}).Close(); err != nil {
			t.Fatal(err)
		}
	}
}
