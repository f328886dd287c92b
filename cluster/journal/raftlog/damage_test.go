package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/suite"
	"github.com/troupe-sh/troupe/internal/must"
)

// The watermark is a file that records how far the journal has got, which reveals a shortened or outdated log. Recover
// resets a damaged journal to its readable state, as "troupe recover" does.
//
// Readable only returns that state, and Reset installs a state of the caller's choice.

// inDataDir are the options of a single node with the data directory dir.
func inDataDir(dir string) Options {
	o := smallOptions(filepath.Join(dir, "journal"), slog.New(slog.DiscardHandler))
	// SnapshotBytes prevents automatic snapshots. Keep it small: each journal preallocates a share of it.
	o.Watermark, o.SegmentSize, o.SnapshotBytes, o.Room.Reserve = filepath.Join(dir, "watermark"), 4<<10, 1<<20, 4<<10
	return o
}

// writeRange opens the journal, writes the objects from..to-1 and closes it. It takes a snapshot after the object
// snapshotAt, or none if that is -1.
func writeRange(t *testing.T, o Options, from, to, snapshotAt int) {
	t.Helper()
	j, err := Open(o)
	must.Succeed(t, err)
	defer func() { must.Succeed(t, j.Close()) }()
	epoch := suite.Led(t, j)
	for i := from; i < to; i++ {
		must.Succeed(t, suite.Propose(t, j, epoch, suite.Set(fmt.Sprint(i), strings.Repeat("x", 200))))
		if i == snapshotAt {
			must.Succeed(t, j.raft.Snapshot().Error())
		}
	}
}

// countObjects counts the objects 0, 1, ... that the journal has, and proves that it takes writes.
func countObjects(t *testing.T, o Options) (n int, err error) {
	t.Helper()
	j, err := Open(o)
	if err != nil {
		return 0, err
	}
	defer func() { must.Succeed(t, j.Close()) }()
	must.Succeed(t, suite.Propose(t, j, suite.Led(t, j), suite.Set("more", "x")))
	for ; ; n++ {
		if _, ok := j.Hub().Get(suite.Pod(fmt.Sprint(n))); !ok {
			return n, nil
		}
	}
}

// readTree maps the paths below dir to their content; a directory has none.
func readTree(t *testing.T, dir string) map[string][]byte {
	t.Helper()
	tree := map[string][]byte{}
	must.Succeed(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if tree[name] = nil; !e.IsDir() {
			tree[name], err = os.ReadFile(filepath.Join(dir, name))
		}
		return err
	}))
	return tree
}

// Each file in turn is deleted, replaced by an older copy, truncated or corrupted. The journal must either open with
// all objects, or refuse and be recoverable. The read-only Check must predict which.
func TestDamageOfAnyFileLosesNothingSilently(t *testing.T) {
	t.Parallel()
	const objects = 60
	intact, stale := t.TempDir(), t.TempDir()
	writeRange(t, inDataDir(intact), 0, 25, 15)
	must.Succeed(t, os.CopyFS(stale, os.DirFS(intact)))
	writeRange(t, inDataDir(intact), 25, objects, 35)
	random := rand.New(rand.NewPCG(1, 2))
	tree := readTree(t, intact)
	refused := 0
	for _, name := range slices.Sorted(maps.Keys(tree)) {
		used := bytes.TrimRight(tree[name], "\x00")
		faults := map[string]func(path string) error{"deleted": os.RemoveAll}
		if old, err := os.Stat(filepath.Join(stale, name)); err == nil {
			faults["stale"] = func(path string) error {
				if err := os.RemoveAll(path); err != nil || old.IsDir() {
					return errors.Join(err, os.CopyFS(path, os.DirFS(filepath.Join(stale, name))))
				}
				return os.WriteFile(path, readTree(t, stale)[name], 0o600)
			}
		}
		if len(used) > 0 {
			faults["emptied"] = func(path string) error { return os.Truncate(path, 0) }
			for _, at := range []int{random.IntN(len(used)), len(used) - 1} {
				flipped := bytes.Clone(tree[name])
				flipped[at] ^= 1 << random.IntN(8)
				faults[fmt.Sprint("cut at ", at)] = func(path string) error { return os.Truncate(path, int64(at)) }
				faults[fmt.Sprint("flipped at ", at)] = func(path string) error { return os.WriteFile(path, flipped, 0o600) }
			}
		}
		for kind, fault := range faults {
			dir := t.TempDir()
			must.Succeed(t, os.CopyFS(dir, os.DirFS(intact)))
			must.Succeed(t, fault(filepath.Join(dir, name)))
			o, before := inDataDir(dir), readTree(t, dir)
			report, err := Check(o)
			if err != nil || !maps.EqualFunc(before, readTree(t, dir), bytes.Equal) {
				t.Fatalf("%s %s: Check changed files, or failed: %v", name, kind, err)
			}
			n, err := countObjects(t, o)
			if damage := (*DamageError)(nil); errors.As(err, &damage) != (report.Damage != nil) {
				t.Errorf("%s %s: Check reports %v, and Open %v", name, kind, report.Damage, err)
			}
			if err == nil {
				if n != objects {
					t.Errorf("%s %s: the journal opens with %d of %d objects", name, kind, n, objects)
				}
				continue
			}
			refused++
			if strings.Contains(name, snapshotsDir) {
				t.Errorf("%s %s: refused although the log is complete: %v", name, kind, err)
			}
			readable, err := Readable(o)
			must.Succeed(t, err)
			if err := Recover(o); readable.Len() == 0 && errors.Is(err, ErrNothingReadable) {
				continue
			} else if err != nil {
				t.Fatalf("%s with damage %s: %v", name, kind, err)
			}
			if n, err := countObjects(t, o); err != nil || n != readable.Len() {
				t.Errorf("%s %s: recovered %d of %d readable objects: %v", name, kind, n, readable.Len(), err)
			}
		}
	}
	if refused == 0 {
		t.Error("no damage was refused")
	}
}

// A data directory of an earlier release has no watermark. The stored index of the last applied entry still reveals the
// loss. writeJournal (crash_test.go) writes ten objects, and returns the log file and the end offsets of its records.
func TestAShortenedLogIsRefusedWithoutAWatermark(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file, ends := writeJournal(t, dir, 10)
	must.Succeed(t, os.Remove(filepath.Join(dir, "watermark")))
	for _, fault := range []func() error{
		func() error { return os.Truncate(file, ends[5]) },
		func() error { return os.Remove(file) },
	} {
		must.Succeed(t, fault())
		_, err := Open(smallOptions(dir, testLog(t)))
		expectError(t, err, "is missing or unreadable")
	}
	o := smallOptions(t.TempDir(), testLog(t))
	// Other files prove that this empty directory once held a journal.
	o.Existed = true
	_, err := Open(o)
	expectError(t, err, "has stored data before")
}

// Offset 1000 lies within the first few objects of 200 bytes each, well before the snapshot after object 10.
func TestRecoverySkipsDamageThatASnapshotCovers(t *testing.T) {
	t.Parallel()
	o := inDataDir(t.TempDir())
	o.SegmentSize = 64 << 10
	writeRange(t, o, 0, 20, 10)
	f, err := os.OpenFile(filepath.Join(o.Dir, logDir, fmt.Sprintf("%020d.log", 1)), os.O_RDWR, 0)
	must.Succeed(t, err)
	_, err = f.WriteAt([]byte("damage"), 1000)
	must.Succeed(t, errors.Join(err, f.Close()))
	must.Succeed(t, Recover(o))
	if n, err := countObjects(t, o); n != 20 || err != nil {
		t.Errorf("recovered %d of 20 objects: %v", n, err)
	}
}

// The journal's directory is lost and an old state is restored. Thanks to the watermark, the sequence number and the
// incarnation (raised by each restore) still increase, so no resource version is reused.
func TestAResetStaysAboveALostState(t *testing.T) {
	t.Parallel()
	o := inDataDir(t.TempDir())
	writeRange(t, o, 0, 5, -1)
	saved, err := Readable(o)
	must.Succeed(t, err)
	must.Succeed(t, Recover(o))
	writeRange(t, o, 5, 10, -1)
	lost, err := Readable(o)
	must.Succeed(t, err)
	must.Succeed(t, os.RemoveAll(o.Dir))

	must.Succeed(t, Reset(o, func(*journal.State) (*journal.State, error) { return saved, nil }))
	now, err := Readable(o)
	must.Succeed(t, err)
	if now.Incarnation() <= lost.Incarnation() || now.Seq() <= lost.Seq() {
		t.Errorf("change %d of incarnation %d follows change %d of %d, want both to increase", now.Seq(), now.Incarnation(), lost.Seq(), lost.Incarnation())
	}
	if n, err := countObjects(t, o); n != 5 || err != nil {
		t.Errorf("restored %d of 5 objects: %v", n, err)
	}
}
