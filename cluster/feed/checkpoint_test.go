package feed

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/messages"
)

var held = journal.Epoch{Incarnation: 1, Term: 2}

// noDecode always fails, because these tests compare only bytes.
func noDecode(key api.Key, _ []byte, _ uint64) (api.Object, error) {
	return nil, fmt.Errorf("decode %s: not here", key)
}

func emptyReplica() replica { return replica{state: journal.NewState(noDecode)} }

func changed(at uint64, resource, name, value string) journal.Placed {
	p := journal.Placed{At: at, Seq: at, Change: journal.Change{Key: api.Key{Resource: resource, Namespace: "d", Name: name}}}
	if value != "" {
		p.Value, p.Index = []byte(value), []string{"i=" + value}
	}
	return p
}

func baseOf(seq uint64, records ...journal.Placed) *update {
	return &update{base: true, viewVersion: viewVersion, to: Position{held, seq}, changes: records}
}

func after(seq, to uint64, changes ...journal.Placed) *update {
	return &update{after: seq, to: Position{held, to}, changes: changes}
}

// checkpointer applies and checkpoints updates as a Remote does.
type checkpointer struct {
	t   *testing.T
	c   *checkpoint
	r   replica
	now time.Time
}

func newCheckpointer(t *testing.T) *checkpointer {
	return &checkpointer{
		t: t, r: emptyReplica(), now: time.Unix(1000, 0),
		c: &checkpoint{log: slog.New(slog.NewTextHandler(t.Output(), nil)), path: filepath.Join(t.TempDir(), "dir", "checkpoint"), cluster: "c", node: "n"},
	}
}

func (k *checkpointer) apply(u *update) error {
	k.t.Helper()
	next, err := k.r.apply(u)
	if err != nil {
		k.t.Fatal(err)
	}
	if err := k.c.save(k.r.at, u, next, k.now); err != nil {
		return err
	}
	k.r = next
	return nil
}

// loaded returns the replica that a restarted agent would load.
func (k *checkpointer) loaded() (replica, error) {
	k.t.Helper()
	c := *k.c
	r, _, err := c.load(emptyReplica())
	if err == nil {
		c.closeFile()
	}
	return r, err
}

func contents(s *journal.State) (all string) {
	for r := range s.All() {
		all += fmt.Sprintf("%s=%s@%d%v ", r.Key.Name, r.Value, r.Seq, r.Index)
	}
	return all
}

func TestPodAndEpochChangesAreDurableBeforeTheyApply(t *testing.T) {
	k := newCheckpointer(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	is := func(want string, at uint64) {
		t.Helper()
		r, err := k.loaded()
		if err != nil || contents(r.state) != want || r.at.Seq != at {
			t.Errorf("loaded %q at %s, want %q at %d (%v)", contents(r.state), r.at, want, at, err)
		}
	}
	must(os.Mkdir(filepath.Dir(k.c.path), 0o700))
	must(k.apply(baseOf(5, baseRecord(3, "pods", "a", "1"), baseRecord(4, "services", "s", "1"))))
	is("a=1@3[i=1] s=1@4[i=1] ", 5)

	whole := k.c.file
	disk := &faultyFile{File: whole.(*os.File)}
	k.c.file = disk
	must(k.apply(after(5, 6, changed(6, "services", "s", "2"))))
	if disk.syncs != 0 {
		t.Error("services cost a sync")
	}
	must(k.apply(after(6, 7, changed(7, "pods", "a", ""), changed(7, "pods", "b", "2"))))
	if disk.syncs != 1 {
		t.Errorf("%d syncs for pods", disk.syncs)
	}
	is("b=2@7[i=2] s=2@6[i=2] ", 7)
	must(k.apply(after(7, 8)))
	is("b=2@7[i=2] s=2@6[i=2] ", 7) // bookmark writes are rate-limited
	k.now = k.now.Add(bookmarkWriteInterval)
	must(k.apply(after(8, 9)))
	is("b=2@7[i=2] s=2@6[i=2] ", 9)
	u := after(9, 9)
	u.to.Term++
	must(k.apply(u))
	if r, err := k.loaded(); err != nil || r.at.Term != held.Term+1 || disk.syncs != 2 {
		t.Errorf("a new epoch: %s, %d syncs, %v", r.at, disk.syncs, err)
	}

	// On a full disk, changes to anything but pods may be lost.
	held := held
	held.Term++
	then := func(from, to uint64, changes ...journal.Placed) *update {
		u := after(from, to, changes...)
		u.to.Epoch = held
		return u
	}
	disk.full = true
	away := func(do func()) { // also prevents creating a new file
		t.Helper()
		must(os.Rename(filepath.Dir(k.c.path), filepath.Dir(k.c.path)+".away"))
		do()
		must(os.Rename(filepath.Dir(k.c.path)+".away", filepath.Dir(k.c.path)))
	}
	away(func() { must(k.apply(then(9, 10, changed(10, "services", "s", "3")))) })
	is("b=2@7[i=2] s=2@6[i=2] ", 9)
	// A restart must not undo a pod's deletion, so the file is invalidated.
	away(func() { must(k.apply(then(10, 11, changed(11, "pods", "b", "")))) })
	if r, err := k.loaded(); !errors.Is(err, errCorrupt) || !strings.Contains(err.Error(), "could not be written") || r.viewVersion != 0 {
		t.Errorf("loaded %q, %v", contents(r.state), err)
	}
	must(k.apply(then(11, 12, changed(12, "pods", "c", "3")))) // updates apply without a checkpoint
	if _, err := k.loaded(); !errors.Is(err, errCorrupt) {
		t.Errorf("want the file to stay invalid: %v", err)
	}
	k.now = k.now.Add(rewriteRetryInterval)
	must(k.apply(then(12, 13)))
	is("c=3@12[i=3] s=3@10[i=3] ", 13)

	// If the file cannot even be invalidated, pod changes are not applied.
	k.c.file = &faultyFile{File: k.c.file.(*os.File), full: true, dead: true}
	if err := k.apply(then(13, 14, changed(14, "pods", "c", ""))); err == nil || k.r.at.Seq != 13 {
		t.Errorf("applied a pod change that could not be saved: %v", err)
	}
}

func baseRecord(seq uint64, resource, name, value string) journal.Placed {
	return journal.Placed{Change: changed(0, resource, name, value).Change, Seq: seq}
}

// faultyFile simulates a file on a full or failing disk.
type faultyFile struct {
	*os.File
	full, dead bool
	syncs      int
}

func (s *faultyFile) Write(p []byte) (int, error) {
	if !s.full {
		return s.File.Write(p)
	}
	n, _ := s.File.Write(p[:len(p)/2]) // a partial write
	return n, syscall.ENOSPC
}

func (s *faultyFile) WriteAt(p []byte, off int64) (int, error) {
	if s.dead {
		return 0, syscall.EIO
	}
	return s.File.WriteAt(p, off)
}

func (s *faultyFile) Sync() error {
	s.syncs++
	return s.File.Sync()
}

func TestTheCheckpointStaysSmall(t *testing.T) {
	k := newCheckpointer(t)
	if err := os.Mkdir(filepath.Dir(k.c.path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := k.apply(baseOf(1)); err != nil {
		t.Fatal(err)
	}
	value := strings.Repeat("v", 64<<10)
	for seq := uint64(1); seq < 400; seq++ {
		if err := k.apply(after(seq, seq+1, changed(seq+1, "services", "s", value))); err != nil {
			t.Fatal(err)
		}
		if most := int64(5*minCompactBytes + 1<<20); k.c.size > most {
			t.Fatalf("%d bytes for one object", k.c.size)
		}
	}
	k.now = k.now.Add(bookmarkWriteInterval)
	if err := k.apply(after(k.r.at.Seq, k.r.at.Seq+1)); err != nil { // a bookmark
		t.Fatal(err)
	}
	if k.c.size > minCompactBytes {
		t.Errorf("%d bytes after a quiet moment", k.c.size)
	}
	r, err := k.loaded()
	if err != nil || r.at != k.r.at || contents(r.state) != contents(k.r.state) {
		t.Errorf("at %s, want %s (%v)", r.at, k.r.at, err)
	}
	if left, err := filepath.Glob(k.c.path + ".new-*"); err != nil || len(left) != 0 {
		t.Errorf("temporary files remain: %v (%v)", left, err)
	}
}

func parts(t testing.TB, updates ...*update) (all []*messages.FeedPart) {
	for _, u := range updates {
		last := withPosition(u.to, &messages.FeedPart{After: u.after, Base: u.base, View: u.viewVersion})
		changes := func(yield func([]byte, error) bool) {
			for _, p := range u.changes {
				var r *journal.Record
				if p.Value != nil {
					r = &journal.Record{Seq: p.Seq, Index: p.Index}
				}
				if !yield(encodeChange(p.At, p.Key, r, p.Value, tracing.Context{})) {
					return
				}
			}
		}
		if err := sendInParts(changes, last, func(p *messages.FeedPart) error { all = append(all, p); return nil }); err != nil {
			t.Fatal(err)
		}
	}
	return all
}

func frames(t testing.TB, all ...proto.Message) []byte {
	buf := bytes.NewBufferString(checkpointMagic)
	w := frameWriter{to: buf}
	for _, m := range all {
		if err := w.write(m); err != nil {
			t.Fatal(err)
		}
	}
	return buf.Bytes()
}

func samples(t testing.TB) []*messages.FeedPart {
	return parts(t,
		baseOf(5, baseRecord(3, "pods", "a", "1"), baseRecord(4, "services", "big", strings.Repeat("x", maxPartSize)), baseRecord(1, "nodes", "n", "1")),
		after(5, 7, changed(6, "secrets", "s", "1"), changed(6, "pods", "b", "1"), changed(7, "pods", "a", "")),
		after(7, 9),
	)
}

func TestMultiPartUpdateIsReassembled(t *testing.T) {
	all := samples(t)
	if len(all) < 4 {
		t.Fatalf("%d parts", len(all))
	}
	a, r := partAssembler{encrypt: alreadyEncrypted}, emptyReplica()
	for _, p := range all {
		u, err := a.add(p)
		if err != nil || (u == nil) != p.GetMore() {
			t.Fatal("want an update exactly at the last part, got", u, err)
		}
		if u == nil {
			continue
		}
		if r, err = r.apply(u); err != nil {
			t.Fatal(err)
		}
	}
	if r.at != (Position{held, 9}) || r.state.Len() != 4 || r.viewVersion != viewVersion {
		t.Errorf("%s, %d objects", r.at, r.state.Len())
	}
}

// FuzzParts fuzzes two consecutive updates from a server.
func FuzzParts(f *testing.F) {
	all := samples(f)
	for i := range len(all) - 1 {
		a, err := proto.Marshal(all[i])
		if err != nil {
			f.Fatal(err)
		}
		b, err := proto.Marshal(all[i+1])
		if err != nil {
			f.Fatal(err)
		}
		f.Add(a, b)
	}
	f.Fuzz(func(t *testing.T, one, other []byte) {
		a, r := partAssembler{encrypt: alreadyEncrypted}, emptyReplica()
		for _, data := range [][]byte{one, other, other, one} {
			var p messages.FeedPart
			if proto.Unmarshal(data, &p) != nil {
				return
			}
			u, err := a.add(&p)
			if err != nil {
				return
			}
			if u == nil {
				continue
			}
			before := r
			if r, err = r.apply(u); err != nil {
				if !errors.Is(err, journal.ErrRefused) || r != before {
					t.Fatalf("refused with %v", err)
				}
				continue
			}
			if r.at.Compare(before.at) < 0 || r.state.Seq() != r.at.Seq || r.viewVersion == 0 {
				t.Fatalf("from %s to %s", before.at, r.at)
			}
		}
	})
}

// FuzzCheckpoint fuzzes the checkpoint file.
func FuzzCheckpoint(f *testing.F) {
	all := []proto.Message{&messages.FeedCheckpoint{Cluster: "c", Node: "n"}}
	for _, p := range samples(f) {
		all = append(all, p)
	}
	whole := frames(f, all...)
	f.Add(whole)
	f.Add(whole[:len(whole)-3])
	f.Add(append(bytes.Clone(whole), make([]byte, 100)...))
	f.Add(frames(f, all[0]))
	f.Add([]byte(checkpointMagic))
	f.Fuzz(func(t *testing.T, data []byte) {
		c := checkpoint{cluster: "c", node: "n"}
		r, err := c.read(bytes.NewReader(data), emptyReplica())
		if c.size > int64(len(data)) || c.baseSize > c.size {
			t.Fatalf("%d of %d bytes are whole, %d are base", c.size, len(data), c.baseSize)
		}
		if err != nil {
			return
		}
		// The complete prefix loads to the same state.
		again := checkpoint{cluster: "c", node: "n"}
		same, err := again.read(io.LimitReader(bytes.NewReader(data), c.size), emptyReplica())
		if err != nil || same.at != r.at || contents(same.state) != contents(r.state) {
			t.Fatalf("%s, then %s (%v)", r.at, same.at, err)
		}
	})
}
