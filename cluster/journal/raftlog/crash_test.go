package raftlog

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/suite"
	"github.com/troupe-sh/troupe/internal/must"
)

// The journal's Raft log is a series of segment files with one record per entry. suite.Led waits until a single server
// leads, suite.Set(name, value) stores a pod, and Hub() is the in-memory state. The numbers passed to openDiskLog are
// the segment size and the number of preallocated spare segments.

const crashDir = "RAFTLOG_CRASH_DIR"

// The test binary also serves as the child process that tests kill or pause.
func TestMain(m *testing.M) {
	if dir := os.Getenv(crashDir); dir != "" {
		if err := writeUntilKilled(dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	if dir := os.Getenv(freezeDir); dir != "" {
		if err := serveCommands(dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// smallOptions makes segments and snapshots turn over many times in a test.
func smallOptions(dir string, log *slog.Logger) Options {
	return Options{
		Dir: dir, Decode: suite.Decode, Log: log, SegmentSize: 64 << 10, SnapshotBytes: 100 << 10,
		Room: Room{Percent: 1, Most: 64 << 20, Reserve: 1 << 20},
	}
}

// writeUntilKilled runs in the child process. Each entry has a new object and a command of the same name,
// which is printed once it is acknowledged.
func writeUntilKilled(dir string) error {
	j, err := Open(smallOptions(dir, slog.New(slog.DiscardHandler)))
	if err != nil {
		return err
	}
	led := make(chan journal.Epoch, 1)
	j.Leadership(func(l journal.Leadership) {
		if l.Leader {
			led <- l.Epoch
		}
	})
	epoch := <-led
	random := rand.New(rand.NewPCG(uint64(os.Getpid()), 0))
	for {
		name := strconv.FormatUint(j.Hub().Seq(), 10)
		filler := bytes.Repeat([]byte("x"), random.IntN(3000))
		err := j.Propose(context.Background(), journal.Entry{
			Epoch: epoch, Base: j.Hub().Seq(), Time: time.Now().UnixNano(),
			Changes: []journal.Change{
				{Key: suite.Pod(name), Value: []byte(name)},
				{Key: suite.Pod("filler"), Value: filler},
			},
			Commands: []journal.Command{{ID: name, Result: []byte(name)}},
		})
		if err != nil {
			return err
		}
		fmt.Println(name)
	}
}

// A writing process is killed 200 times. Every acknowledged write must exist exactly once.
func TestNothingAcknowledgedIsLostInACrash(t *testing.T) {
	dir := t.TempDir()
	random := rand.New(rand.NewPCG(1, 1))
	acknowledged := 0
	last := -1
	for kill := range 200 {
		child := exec.Command(os.Args[0])
		child.Env = append(os.Environ(), crashDir+"="+dir)
		var stderr bytes.Buffer
		child.Stderr = &stderr
		stdout, err := child.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := child.Start(); err != nil {
			t.Fatal(err)
		}
		// Most are killed while they write, some while they open.
		writes := random.IntN(40) - 5
		lines := bufio.NewScanner(stdout)
		read := func() {
			n, err := strconv.Atoi(lines.Text())
			if err != nil {
				t.Fatal(err)
			}
			if n <= last {
				t.Fatalf("kill %d: %d was written after %d", kill, n, last)
			}
			last = n
			acknowledged++
		}
		for i := 0; i < writes && lines.Scan(); i++ {
			read()
		}
		wait := time.NewTimer(time.Duration(random.IntN(3000)) * time.Microsecond)
		<-wait.C
		if err := child.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		for lines.Scan() { // output from before the kill
			read()
		}
		if err := child.Wait(); err == nil || stderr.Len() > 0 {
			t.Fatalf("kill %d: %v: %s", kill, err, &stderr)
		}
		if kill%20 != 19 {
			continue
		}
		j, err := Open(smallOptions(dir, testLog(t)))
		if err != nil {
			t.Fatal(err)
		}
		suite.Led(t, j)
		found := 0
		for _, r := range j.Hub().List("pods", "") {
			if r.Key.Name == "filler" {
				continue
			}
			found++
			// Each object is named after the sequence number that preceded its change.
			if n, err := strconv.ParseUint(r.Key.Name, 10, 64); err != nil || r.Seq != n+1 {
				t.Errorf("%s was written as change %d", r.Key, r.Seq)
			}
			if _, ok := j.Hub().Command(r.Key.Name); !ok {
				t.Errorf("%s was written without its command", r.Key)
			}
		}
		// An entry is two changes, so that a gap would show in their number.
		if seq := j.Hub().Seq(); int(seq) != 2*found || found < acknowledged || last >= 0 && int(seq) < last+2 {
			t.Fatalf("kill %d: %d objects after %d changes, %d acknowledged, the last one %d", kill, found, seq, acknowledged, last)
		}
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
	}
	snapshots, err := os.ReadDir(filepath.Join(dir, "snapshots"))
	if err != nil || len(snapshots) == 0 {
		t.Errorf("no snapshot was taken: %v", err)
	}
	t.Logf("%d writes acknowledged", acknowledged)
}

// writeJournal creates a journal of n entries. It returns the newest segment and the end offsets of its
// records.
func writeJournal(t *testing.T, dir string, n int) (file string, ends []int64) {
	t.Helper()
	j, err := Open(smallOptions(dir, testLog(t)))
	if err != nil {
		t.Fatal(err)
	}
	epoch := suite.Led(t, j)
	for i := range n {
		if err := suite.Propose(t, j, epoch, suite.Set(fmt.Sprint(i), strings.Repeat("x", 100))); err != nil {
			t.Fatal(err)
		}
	}
	tail := j.wal.segments[len(j.wal.segments)-1]
	ends = append(slices.Clone(tail.offsets[1:]), tail.end)
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	return tail.f.Name(), ends
}

// The last of the ten objects is in the torn record, so nine must remain.
func TestATornLastRecordIsDropped(t *testing.T) {
	t.Parallel()
	for name, tear := range map[string]func(f *os.File, start, end int64) error{
		// A record begins with a header of 8 bytes: its length and checksum.
		"cut in the middle": func(f *os.File, start, end int64) error { return f.Truncate((start + end) / 2) },
		"cut in its header": func(f *os.File, start, _ int64) error { return f.Truncate(start + 3) },
		"only half of it arrived": func(f *os.File, start, end int64) error {
			_, err := f.WriteAt(make([]byte, (end-start)/2), (start+end)/2)
			return err
		},
		"its header did not arrive": func(f *os.File, start, _ int64) error {
			_, err := f.WriteAt(make([]byte, 12), start)
			return err
		},
		"garbage": func(f *os.File, start, end int64) error {
			data := make([]byte, end-start+500)
			for i := range data {
				data[i] = byte(rand.IntN(256))
			}
			_, err := f.WriteAt(data, start)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			file, ends := writeJournal(t, dir, 10)
			f, err := os.OpenFile(file, os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			// Damage the last record as an interrupted write would.
			if err := errors.Join(tear(f, ends[len(ends)-2], ends[len(ends)-1]), f.Close()); err != nil {
				t.Fatal(err)
			}
			_, err = Open(smallOptions(dir, testLog(t)))
			expectError(t, err, "is missing or unreadable") // while the watermark and the applied index show that the write had finished
			rewindProgress(t, dir, uint64(len(ends)))
			for range 2 { // the repair is durable
				j, err := Open(smallOptions(dir, testLog(t)))
				if err != nil {
					t.Fatal(err)
				}
				epoch := suite.Led(t, j)
				for i := range 9 {
					if _, ok := j.Hub().Get(suite.Pod(fmt.Sprint(i))); !ok {
						t.Errorf("object %d is lost", i)
					}
				}
				if err := suite.Propose(t, j, epoch, suite.Set("more", "x")); err != nil {
					t.Error(err)
				}
				if err := j.Close(); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

// rewindProgress resets the watermark and the applied index, which record the journal's progress, to before entry index.
func rewindProgress(t *testing.T, dir string, index uint64) {
	t.Helper()
	path := filepath.Join(dir, "watermark")
	w, err := readWatermark(path)
	must.Succeed(t, err)
	w.Index = index - 1
	must.Succeed(t, os.WriteFile(path, w.encode(), 0o600))
	applied, err := openAppliedIndex(filepath.Join(dir, appliedFile))
	must.Succeed(t, err)
	must.Succeed(t, errors.Join(applied.set(index-1), applied.f.Close()))
}

// The damage is inside the fifth record. Intact records follow it, so it cannot be an interrupted write.
func TestACorruptOlderRecordIsReported(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file, ends := writeJournal(t, dir, 10)
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt([]byte("damage"), ends[3]+50)
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(smallOptions(dir, testLog(t))); !errors.Is(err, errDamaged) {
		t.Fatalf("got %v, want %v", err, errDamaged)
	}
}

// The ballot file holds the Raft term and vote. Writes alternate between two slots, so that one is always intact.
func TestATornVoteFallsBackToThePreviousSlot(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "ballot")
	for turn := range uint64(6) {
		b, err := openStableStore(path, testLog(t))
		if err != nil {
			t.Fatal(err)
		}
		if term, err := b.GetUint64([]byte(termKey)); err != nil || term != turn {
			t.Fatalf("term %d, %v, want %d", term, err, turn)
		}
		if err := errors.Join(b.SetUint64([]byte(termKey), turn+1), b.Set([]byte("vote"), []byte("a")), b.Close()); err != nil {
			t.Fatal(err)
		}
		// The write of the vote tears: its slot is lost, the term's stays.
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			t.Fatal(err)
		}
		// Offset 20 is in the slot's values, after its 16-byte header.
		_, err = f.WriteAt([]byte("torn"), int64(b.generation%2)*slotSize+20)
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(path, bytes.Repeat([]byte{1}, 2*slotSize), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := openStableStore(path, testLog(t)); !errors.Is(err, errDamaged) {
		t.Errorf("both slots damaged: got %v, want errDamaged", err)
	}
}

// Raft stores a vote's term and its candidate in two calls. A crash between them must not pair the new term with the
// old candidate.
func TestAVoteIsWrittenAtomically(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "ballot")
	for term := range uint64(3) {
		b, err := openStableStore(path, testLog(t))
		if err != nil {
			t.Fatal(err)
		}
		last, err := b.GetUint64([]byte(voteTermKey))
		if candidate := b.getString("LastVoteCand"); err != nil || last != term || term > 0 && candidate != fmt.Sprint(term) {
			t.Fatalf("voted for %q in %d, %v; want %d", candidate, last, err, term)
		}
		turn := b.generation
		must.Succeed(t, b.SetUint64([]byte(voteTermKey), term+1))
		must.Succeed(t, b.Set([]byte("LastVoteCand"), fmt.Append(nil, term+1)))
		if b.generation != turn+1 {
			t.Errorf("the vote took %d writes, want 1", b.generation-turn)
		}
		must.Succeed(t, b.SetUint64([]byte(voteTermKey), 99)) // and a crash before the candidate
		must.Succeed(t, b.Close())
	}
}

// An interrupted bootstrap is repeated. The crash has left Raft's first term on disk, but no log entry.
func TestACrashDuringBootstrap(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	b, err := openStableStore(filepath.Join(dir, "ballot"), testLog(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(b.SetUint64([]byte(termKey), 1), b.Close()); err != nil {
		t.Fatal(err)
	}
	j, err := Open(smallOptions(dir, testLog(t)))
	if err != nil {
		t.Fatal(err)
	}
	defer j.Close()
	if err := suite.Propose(t, j, suite.Led(t, j), suite.Set("a", "1")); err != nil {
		t.Fatal(err)
	}
}

// The log matches an in-memory list under random writes, failures, deletions at both ends, and restarts.
func TestDiskLogMatchesAListModel(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 0))
		dir := t.TempDir()
		fails := false
		reopen := func() *diskLog {
			l, err := openDiskLog(dir, 8<<10, 2, testLog(t))
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			l.fault = func() error {
				if fails {
					return io.ErrShortWrite
				}
				return nil
			}
			return l
		}
		l := reopen()
		var want []*raft.Log
		next := uint64(1)
		for range 300 {
			switch r.IntN(12) {
			case 0:
				if err := l.Close(); err != nil {
					t.Fatal(err)
				}
				l = reopen()
				// A deleted prefix can reappear, back to the start of its segment.
				if first, _ := l.FirstIndex(); len(want) > 0 && first < want[0].Index {
					if err := l.DeleteRange(first, want[0].Index-1); err != nil {
						t.Fatal(err)
					}
				}
			case 1:
				if n := r.IntN(len(want) + 1); n > 0 {
					if err := l.DeleteRange(want[0].Index, want[n-1].Index); err != nil {
						t.Fatal(err)
					}
					if want = want[n:]; len(want) == 0 && r.IntN(2) == 0 {
						next += 100 // a snapshot took the log's place
					}
				}
			case 2:
				if n := r.IntN(len(want) + 1); n < len(want) && n > 0 {
					next = want[n].Index
					if err := l.DeleteRange(next, want[len(want)-1].Index); err != nil {
						t.Fatal(err)
					}
					want = want[:n]
				}
			default:
				var batch []*raft.Log
				for i := range 1 + r.Uint64N(4) {
					data := make([]byte, r.IntN(1500))
					for i := range data {
						data[i] = byte(r.Uint32())
					}
					batch = append(batch, &raft.Log{
						Index: next + i, Term: 1 + r.Uint64N(9), Type: raft.LogType(r.IntN(6)), Data: data,
						Extensions: []byte(fmt.Sprint(i)), AppendedAt: time.Unix(0, r.Int64()),
					})
				}
				fails = r.IntN(5) == 0
				err := l.StoreLogs(batch)
				if fails != (err != nil) {
					t.Fatalf("seed %d: %v", seed, err)
				}
				if !fails {
					want = append(want, batch...)
					next += uint64(len(batch))
				}
			}
			first, _ := l.FirstIndex()
			last, _ := l.LastIndex()
			if len(want) == 0 {
				if first != 0 || last != 0 {
					t.Fatalf("seed %d: from %d to %d, want nothing", seed, first, last)
				}
				continue
			}
			if first != want[0].Index || last != want[len(want)-1].Index {
				t.Fatalf("seed %d: from %d to %d, want %d to %d", seed, first, last, want[0].Index, want[len(want)-1].Index)
			}
			for _, w := range want {
				var got raft.Log
				if err := l.GetLog(w.Index, &got); err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
				if got.Index != w.Index || got.Term != w.Term || got.Type != w.Type || !bytes.Equal(got.Data, w.Data) ||
					!bytes.Equal(got.Extensions, w.Extensions) || !got.AppendedAt.Equal(w.AppendedAt) {
					t.Fatalf("seed %d: entry %d differs from what was stored", seed, w.Index)
				}
			}
			for _, index := range []uint64{0, first - 1, last + 1} {
				if err := l.GetLog(index, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
					t.Fatalf("seed %d: log %d: %v", seed, index, err)
				}
			}
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// Old entries can be read for followers while the log is being compacted.
func TestReadsDuringCompaction(t *testing.T) {
	t.Parallel()
	l, err := openDiskLog(t.TempDir(), 4<<10, 2, testLog(t))
	if err != nil {
		t.Fatal(err)
	}
	const entries = 700
	for i := uint64(1); i <= entries; i += 7 {
		var batch []*raft.Log
		for index := i; index < i+7; index++ {
			batch = append(batch, &raft.Log{Index: index, Term: 1, Data: make([]byte, 500), AppendedAt: time.Unix(1, 0)})
		}
		if err := l.StoreLogs(batch); err != nil {
			t.Fatal(err)
		}
	}
	done := make(chan struct{})
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				first, _ := l.FirstIndex()
				var log raft.Log
				if err := l.GetLog(first, &log); err != nil && !errors.Is(err, raft.ErrLogNotFound) || err == nil && log.Index != first {
					t.Errorf("log %d: %d, %v", first, log.Index, err)
					return
				}
			}
		})
	}
	for to := uint64(7); to <= entries; to += 7 {
		if err := l.DeleteRange(to-6, to); err != nil {
			t.Error(err)
		}
	}
	close(done)
	readers.Wait()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

func FuzzSegmentRepair(f *testing.F) {
	var data []byte
	for i := range uint64(3) {
		data = appendRecord(data, i+1, &raft.Log{Index: i + 1, Term: 1, Data: []byte("data"), AppendedAt: time.Unix(1, 0)})
	}
	f.Add(data)
	f.Add(data[:len(data)-3])
	f.Fuzz(func(t *testing.T, data []byte) {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%020d.log", 1)), data, 0o600); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			l, err := openDiskLog(dir, 4<<10, 2, slog.New(slog.DiscardHandler))
			if err != nil {
				return
			}
			first, _ := l.FirstIndex()
			last, _ := l.LastIndex()
			for i := first; i != 0 && i <= last; i++ {
				var log raft.Log
				if err := l.GetLog(i, &log); err != nil && !errors.Is(err, errDamaged) {
					t.Fatal(err)
				}
			}
			if err := l.StoreLog(&raft.Log{Index: last + 1, Term: 1, AppendedAt: time.Unix(1, 0)}); err != nil {
				t.Fatal(err)
			}
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
		}
	})
}
