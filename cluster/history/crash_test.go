package history_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// The fixture is in history_test.go. w.apply(set(o, false, nil)) writes o to the journal without an author,
// w.store.Take copies new changes to the history's files, and w.open restarts the store. A gap is a period whose
// changes are missing.
//
// The history is a server's on-disk record of changes, and w.hub is the replica that it reads them from. Each Take
// appends a block to the current file. The files are numbered from 00000001.history, and a write after w.close begins
// the next. w.now dates the changes, and the retention period is 7 days.

// expectChanges fails unless the history has that many changes and no gap.
func (w *world) expectChanges(changes int) {
	w.t.Helper()
	if l := w.list(history.Query{Select: configMaps, Since: w.states[0].at}); len(l.Changes) != changes || len(l.Gaps) > 0 {
		w.t.Errorf("got %d changes, want %d; unexpected gaps: %+v", len(l.Changes), changes, l.Gaps)
	}
}

func (w *world) close() {
	w.t.Helper()
	if err := w.store.Close(); err != nil {
		w.t.Fatal(err)
	}
}

// After a power failure the replica is behind until there is a quorum, however long that takes. Closing Settled signals
// that the replica has caught up. Until then, files checks that the history's files still exist.
func TestFilesAreKeptUntilTheReplicaSettles(t *testing.T) {
	w := newWorld(t)
	w.apply(set(configMap("a", "1"), false, nil))
	behind := w.hub.Snapshot()
	w.apply(set(configMap("a", "2"), false, nil))
	w.close()
	all := w.hub
	settled := make(chan struct{})
	w.o.Settled = settled
	w.hub = journal.NewHub(behind)
	w.open()
	for range 3 {
		w.store.Take()
		files(t, w.o.Dir)
	}
	w.hub = all
	close(settled)
	w.expectChanges(2)

	// A settled replica that is still behind belongs to another journal.
	w.close()
	w.hub = journal.NewHub(journal.NewState(api.Decode))
	w.open()
	w.states = nil
	w.apply(set(configMap("b", "1"), false, nil))
	w.expectChanges(1)
}

// A file from a newer agent is kept, wherever it is in the sequence.
func TestAnUnreadableFileIsKept(t *testing.T) {
	w := newWorld(t)
	w.apply(set(configMap("a", "1"), false, nil))
	w.close()
	newer := filepath.Join(w.o.Dir, "00000002.history")
	const text = "troupe history 2\nand what it has"
	if err := os.WriteFile(newer, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		w.open()
		w.apply(set(configMap("a", fmt.Sprint(i+2)), false, nil))
		w.close()
		w.expectChanges(i + 2)
	}
	if b, err := os.ReadFile(newer); err != nil || string(b) != text {
		t.Errorf("the file changed to %q: %v", b, err)
	}
}

// The newest file was created, but its content never reached the disk.
func TestTheNewestFileIsEmpty(t *testing.T) {
	w := newWorld(t)
	for i := range 3 { // a block each
		w.now = w.now.Add(-20 * time.Minute)
		w.apply(set(configMap("a", fmt.Sprint(i)), false, nil))
		w.store.Take()
		w.now = w.now.Add(20 * time.Minute)
	}
	w.close()
	if all := files(t, w.o.Dir); len(all) != 1 {
		t.Fatalf("got the files %q, want one", all)
	}
	if err := os.WriteFile(filepath.Join(w.o.Dir, "00000002.history"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	w.open()
	w.apply(set(configMap("a", "last"), false, nil))
	w.expectChanges(4)
	w.close()
	w.open()
	w.expectChanges(4)
}

// A crash leaves a partial block, whose changes are read from the journal again.
func TestATornBlock(t *testing.T) {
	for seed := range uint64(20) {
		w := newWorld(t)
		var ends []int64
		for i := range 3 {
			w.apply(set(configMap("a", fmt.Sprint(i)), false, nil))
			w.store.Take()
			info, err := os.Stat(files(t, w.o.Dir)[0])
			if err != nil {
				t.Fatal(err)
			}
			ends = append(ends, info.Size())
		}
		w.close()
		block := rand.New(rand.NewPCG(seed, 0)).IntN(len(ends))
		if err := os.Truncate(files(t, w.o.Dir)[0], ends[block]-1-int64(seed)); err != nil {
			t.Fatal(err)
		}
		for i := range 3 {
			w.open()
			w.apply(set(configMap("a", fmt.Sprint("later", i)), false, nil))
			w.close()
			w.expectChanges(4 + i)
		}
	}
}

// A failed write leaves neither an empty file nor a partial block, and is reported as a gap.
func TestAFailedWriteLeavesAGap(t *testing.T) {
	signal.Ignore(syscall.SIGXFSZ)
	var was syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &was); err != nil {
		t.Fatal(err)
	}
	// limitFileSize sets RLIMIT_FSIZE.
	limitFileSize := func(bytes uint64) {
		if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: bytes, Max: was.Max}); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() { limitFileSize(was.Cur); signal.Reset(syscall.SIGXFSZ) })

	w := newWorld(t)
	w.apply(set(configMap("a", "kept"), false, nil))
	w.store.Take()
	kept := files(t, w.o.Dir)
	info, err := os.Stat(kept[0])
	if err != nil {
		t.Fatal(err)
	}
	// Both limits, 10 more bytes here and 30 for a new file, cut a block short. Only the two "kept" changes remain.
	limitFileSize(uint64(info.Size()) + 10)
	for i := range 3 { // the first goes into the same file, the others into new ones
		w.apply(set(configMap("a", fmt.Sprint("lost", i)), false, nil))
		w.store.Take()
		limitFileSize(30)
	}
	limitFileSize(was.Cur)
	if left := files(t, w.o.Dir); len(left) != 1 {
		t.Errorf("want one file, got %q", left)
	}
	if now, err := os.Stat(kept[0]); err != nil || now.Size() != info.Size() {
		t.Errorf("the file has %d bytes instead of %d: %v", now.Size(), info.Size(), err)
	}
	w.apply(set(configMap("a", "kept again"), false, nil))
	w.close()
	for range 2 {
		if l := w.list(history.Query{Select: configMaps, Since: w.states[0].at}); len(l.Changes) != 2 || len(l.Gaps) != 1 {
			t.Errorf("%d changes, gaps %+v; want 2 changes and one gap", len(l.Changes), l.Gaps)
		}
		w.open()
	}
}

// This node's clock has jumped ahead by a month. The changes look older than the retention period, but must be kept.
// The store is closed after the fourth and the fifth change, which makes two files.
func TestAClockThatIsFarAhead(t *testing.T) {
	w := newWorld(t)
	w.now = w.now.Add(-30 * 24 * time.Hour)
	for i := range 5 {
		w.apply(set(configMap("a", fmt.Sprint(i)), false, nil))
		w.store.Take()
		if i > 2 {
			w.close()
		}
	}
	if all := files(t, w.o.Dir); len(all) != 2 {
		t.Errorf("got the files %q, want two", all)
	}
	w.expectChanges(5)
}
