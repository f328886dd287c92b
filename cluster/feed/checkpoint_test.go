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
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/messages"
)

// A checkpoint is the file in which a worker node saves its replica, so that it can restart without a server. It holds
// a base (a full snapshot) and the later updates. An update without changes is a bookmark. Sequence numbers correspond
// to etcd's revisions, and an epoch identifies the leader's term.

var testEpoch = journal.Epoch{Incarnation: 1, Term: 2}

// noDecode always fails, because these tests compare only bytes.
func noDecode(key api.Key, _ []byte, _ uint64) (api.Object, error) {
	return nil, fmt.Errorf("decode %s: not here", key)
}

func emptyReplica() replica { return replica{state: journal.NewState(noDecode)} }

// changed returns a change at sequence number at. An empty value is a deletion.
func changed(at uint64, resource, name, value string) journal.Placed {
	p := journal.Placed{At: at, Seq: at, Change: journal.Change{Key: api.Key{Resource: resource, Namespace: "d", Name: name}}}
	if value != "" {
		p.Value, p.Index = []byte(value), []string{"i=" + value}
	}
	return p
}

// baseOf returns a full snapshot as of sequence number seq.
func baseOf(seq uint64, records ...journal.Placed) *update {
	return &update{base: true, viewVersion: viewVersion, to: Position{testEpoch, seq}, changes: records}
}

// updateBetween returns the update with the changes in the range (seq, to].
func updateBetween(seq, to uint64, changes ...journal.Placed) *update {
	return &update{after: seq, to: Position{testEpoch, to}, changes: changes}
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

// contents formats each object as NAME=VALUE@VERSION[INDEX TERMS].
func contents(s *journal.State) (all string) {
	for r := range s.All() {
		all += fmt.Sprintf("%s=%s@%d%v ", r.Key.Name, r.Value, r.Seq, r.Index)
	}
	return all
}

// A restart must never bring back outdated pods or an earlier leader, so those changes are synced to disk. Other
// changes are only appended.
func TestPodAndEpochChangesAreDurableBeforeTheyApply(t *testing.T) {
	k := newCheckpointer(t)
	// expectLoaded checks the objects and the sequence number that a restarted agent would have.
	expectLoaded := func(want string, at uint64) {
		t.Helper()
		r, err := k.loaded()
		if err != nil || contents(r.state) != want || r.at.Seq != at {
			t.Errorf("loaded %q at %s, want %q at %d (%v)", contents(r.state), r.at, want, at, err)
		}
	}
	must.Succeed(t, os.Mkdir(filepath.Dir(k.c.path), 0o700))
	must.Succeed(t, k.apply(baseOf(5, baseRecord(3, "pods", "a", "1"), baseRecord(4, "services", "s", "1"))))
	expectLoaded("a=1@3[i=1] s=1@4[i=1] ", 5)

	whole := k.c.file
	disk := &faultyFile{File: whole.(*os.File)}
	k.c.file = disk
	must.Succeed(t, k.apply(updateBetween(5, 6, changed(6, "services", "s", "2"))))
	if disk.syncs != 0 {
		t.Error("a Service change caused an fsync, want none")
	}
	must.Succeed(t, k.apply(updateBetween(6, 7, changed(7, "pods", "a", ""), changed(7, "pods", "b", "2"))))
	if disk.syncs != 1 {
		t.Errorf("%d fsyncs after a pod change, want 1", disk.syncs)
	}
	expectLoaded("b=2@7[i=2] s=2@6[i=2] ", 7)
	must.Succeed(t, k.apply(updateBetween(7, 8)))
	expectLoaded("b=2@7[i=2] s=2@6[i=2] ", 7) // bookmark writes are rate-limited
	k.now = k.now.Add(bookmarkWriteInterval)
	must.Succeed(t, k.apply(updateBetween(8, 9)))
	expectLoaded("b=2@7[i=2] s=2@6[i=2] ", 9)
	u := updateBetween(9, 9)
	u.to.Term++
	must.Succeed(t, k.apply(u))
	if r, err := k.loaded(); err != nil || r.at.Term != testEpoch.Term+1 || disk.syncs != 2 {
		t.Errorf("a new epoch: %s, %d syncs, %v; want the new term and a second fsync", r.at, disk.syncs, err)
	}

	// On a full disk, changes to anything but pods may be lost.
	testEpoch := testEpoch
	testEpoch.Term++
	inNewEpoch := func(from, to uint64, changes ...journal.Placed) *update {
		u := updateBetween(from, to, changes...)
		u.to.Epoch = testEpoch
		return u
	}
	disk.full = true
	withoutDirectory := func(do func()) { // also prevents creating a new file
		t.Helper()
		must.Succeed(t, os.Rename(filepath.Dir(k.c.path), filepath.Dir(k.c.path)+".away"))
		do()
		must.Succeed(t, os.Rename(filepath.Dir(k.c.path)+".away", filepath.Dir(k.c.path)))
	}
	withoutDirectory(func() { must.Succeed(t, k.apply(inNewEpoch(9, 10, changed(10, "services", "s", "3")))) })
	expectLoaded("b=2@7[i=2] s=2@6[i=2] ", 9)
	// A restart must not undo a pod's deletion, so the file is invalidated.
	withoutDirectory(func() { must.Succeed(t, k.apply(inNewEpoch(10, 11, changed(11, "pods", "b", "")))) })
	if r, err := k.loaded(); !errors.Is(err, errCorrupt) || !strings.Contains(err.Error(), "could not be written") || r.viewVersion != 0 {
		t.Errorf("loaded %q, %v; want an invalidated checkpoint", contents(r.state), err)
	}
	must.Succeed(t, k.apply(inNewEpoch(11, 12, changed(12, "pods", "c", "3")))) // updates apply without a checkpoint
	if _, err := k.loaded(); !errors.Is(err, errCorrupt) {
		t.Errorf("want the file to stay invalid: %v", err)
	}
	k.now = k.now.Add(rewriteRetryInterval)
	must.Succeed(t, k.apply(inNewEpoch(12, 13)))
	expectLoaded("c=3@12[i=3] s=3@10[i=3] ", 13)

	// If the file cannot even be invalidated, pod changes are not applied.
	k.c.file = &faultyFile{File: k.c.file.(*os.File), full: true, dead: true}
	if err := k.apply(inNewEpoch(13, 14, changed(14, "pods", "c", ""))); err == nil || k.r.at.Seq != 13 {
		t.Errorf("applied a pod change that could not be saved: %v", err)
	}
}

// baseRecord returns an object for baseOf, with the resource version seq.
func baseRecord(seq uint64, resource, name, value string) journal.Placed {
	return journal.Placed{Change: changed(0, resource, name, value).Change, Seq: seq}
}

// faultyFile simulates a file on a full or failing disk.
type faultyFile struct {
	*os.File
	full, dead bool // full fails appends, and dead fails overwrites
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

// The test writes 25 MiB of versions of one object, which compaction must keep from accumulating.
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
		if err := k.apply(updateBetween(seq, seq+1, changed(seq+1, "services", "s", value))); err != nil {
			t.Fatal(err)
		}
		// A busy checkpoint may grow to a few times minCompactBytes (1 MiB). An idle one must shrink below it.
		if most := int64(5*minCompactBytes + 1<<20); k.c.size > most {
			t.Fatalf("the checkpoint has %d bytes for one object, want at most %d", k.c.size, most)
		}
	}
	k.now = k.now.Add(bookmarkWriteInterval)
	if err := k.apply(updateBetween(k.r.at.Seq, k.r.at.Seq+1)); err != nil { // a bookmark
		t.Fatal(err)
	}
	if k.c.size > minCompactBytes {
		t.Errorf("the idle checkpoint has %d bytes, want at most %d", k.c.size, minCompactBytes)
	}
	r, err := k.loaded()
	if err != nil || r.at != k.r.at || contents(r.state) != contents(k.r.state) {
		t.Errorf("at %s, want %s (%v)", r.at, k.r.at, err)
	}
	if left, err := filepath.Glob(k.c.path + ".new-*"); err != nil || len(left) != 0 {
		t.Errorf("temporary files remain: %v (%v)", left, err)
	}
}

// parts encodes updates as the messages that a server sends.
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

// frames returns the content of a checkpoint file with these messages.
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

// samples returns a base that needs several messages, an update and a bookmark.
func samples(t testing.TB) []*messages.FeedPart {
	return parts(t,
		baseOf(5, baseRecord(3, "pods", "a", "1"), baseRecord(4, "services", "big", strings.Repeat("x", maxPartSize)), baseRecord(1, "nodes", "n", "1")),
		updateBetween(5, 7, changed(6, "secrets", "s", "1"), changed(6, "pods", "b", "1"), changed(7, "pods", "a", "")),
		updateBetween(7, 9),
	)
}

// The base of samples takes at least two parts, and each later update one. Of its three objects, pod a is deleted, and
// a Secret and pod b are added, which leaves four.
func TestMultiPartUpdateIsReassembled(t *testing.T) {
	all := samples(t)
	if len(all) < 4 {
		t.Fatalf("got %d parts, want at least 4", len(all))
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
	if r.at != (Position{testEpoch, 9}) || r.state.Len() != 4 || r.viewVersion != viewVersion {
		t.Errorf("the replica is at %s with %d objects, want sequence number 9 and 4 objects", r.at, r.state.Len())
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
					t.Fatalf("got %v, want ErrRefused and an unchanged replica", err)
				}
				continue
			}
			if r.at.Compare(before.at) < 0 || r.state.Seq() != r.at.Seq || r.viewVersion == 0 {
				t.Fatalf("the replica went from %s to %s, want a consistent position that does not decrease", before.at, r.at)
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
			t.Fatalf("%d of %d bytes are valid and %d are the base, want base <= valid <= total", c.size, len(data), c.baseSize)
		}
		if err != nil {
			return
		}
		// The complete prefix loads to the same state.
		again := checkpoint{cluster: "c", node: "n"}
		same, err := again.read(io.LimitReader(bytes.NewReader(data), c.size), emptyReplica())
		if err != nil || same.at != r.at || contents(same.state) != contents(r.state) {
			t.Fatalf("the file loads at %s and its valid prefix at %s (%v), want the same state", r.at, same.at, err)
		}
	})
}
