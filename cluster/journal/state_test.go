package journal

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// State is the journal's immutable state machine. Each change gets the next sequence number, like etcd's revision. An
// Entry is a transaction. It applies only if its Epoch{incarnation, term} is the current leader's, and its Base is the
// state's sequence number.
//
// The first argument of Apply is the Raft term in which the entry was logged. A new state has incarnation 1, and each
// restore raises it. NewHub(s).Subscribe(n, …) watches the changes after n. Each resource's watch history holds
// PastLimit (10,000) changes and PastBytes (64 MiB); an older position gets ErrGone.

// decode is a Decoder that needs no kinds: the value becomes an annotation.
func decode(key api.Key, value []byte, seq uint64) (api.Object, error) {
	if string(value) == "broken" {
		return nil, errors.New("broken")
	}
	return &metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{
		Name: key.Name, Namespace: key.Namespace, ResourceVersion: fmt.Sprint(seq),
		Annotations: map[string]string{"value": string(value)},
	}}, nil
}

func pod(name string) api.Key {
	return api.Key{Resource: "pods", Namespace: "default", Name: name}
}

// set returns a change that stores value under k, with index terms such as "node=n1".
func set(k api.Key, value string, index ...string) Change {
	return Change{Key: k, Value: []byte(value), Index: index}
}

func del(k api.Key) Change { return Change{Key: k} }

// mustApply applies changes to s as a correct leader in term 1 does.
func mustApply(t testing.TB, s *State, changes ...Change) *State {
	t.Helper()
	next, err := s.Apply(1, Entry{Epoch: Epoch{1, 1}, Base: s.Seq(), Changes: changes})
	if err != nil {
		t.Fatal(err)
	}
	return next
}

// names formats each record as KEY@VERSION.
func names(records []*Record) []string {
	found := make([]string, len(records))
	for i, r := range records {
		found[i] = fmt.Sprintf("%s@%d", r.Key, r.Seq)
	}
	return found
}

func encoded(t testing.TB, s *State) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := s.Encode(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestAnEntryIsRefusedAsAWhole(t *testing.T) {
	s := mustApply(t, NewState(decode), set(pod("a"), "1"))
	good := Entry{Epoch: Epoch{1, 7}, Base: 1, Changes: []Change{set(pod("b"), "1")}}
	if _, err := s.Apply(7, good); err != nil {
		t.Fatal(err)
	}
	for name, spoil := range map[string]func(e *Entry){
		"of an older term":              func(e *Entry) { e.Epoch.Term = 6 },
		"of a future term":              func(e *Entry) { e.Epoch.Term = 8 },
		"of another incarnation":        func(e *Entry) { e.Epoch.Incarnation = 2 },
		"that has missed a change":      func(e *Entry) { e.Base = 0 },
		"based on a future change":      func(e *Entry) { e.Base = 2 },
		"with a key without a name":     func(e *Entry) { e.Changes = append(e.Changes, set(pod(""), "1")) },
		"with a key without a resource": func(e *Entry) { e.Changes = append(e.Changes, set(api.Key{Name: "x"}, "1")) },
		"with a NUL in a key":           func(e *Entry) { e.Changes = append(e.Changes, set(pod("x\x00y"), "1")) },
		"with a NUL in an index term":   func(e *Entry) { e.Changes = append(e.Changes, set(pod("x"), "1", "a\x00b")) },
	} {
		t.Run(name, func(t *testing.T) {
			e := good
			spoil(&e)
			before := encoded(t, s)
			if _, err := s.Apply(7, e); !errors.Is(err, ErrRefused) {
				t.Errorf("got %v, want %v", err, ErrRefused)
			}
			if !bytes.Equal(before, encoded(t, s)) {
				t.Error("the state changed")
			}
		})
	}
}

// Deleting the missing pod "none" uses up sequence number 4.
func TestChangesAreNumbered(t *testing.T) {
	s := mustApply(t, NewState(decode), set(pod("b"), "1"), set(pod("a"), "1"), set(pod("b"), "2"), del(pod("none")))
	s2 := mustApply(t, s, del(pod("a")), set(api.Key{Resource: "nodes", Name: "n1"}, "1"))
	if got, want := names(s.List("pods", "")), []string{"pods/default/a@2", "pods/default/b@3"}; !slices.Equal(got, want) {
		t.Errorf("first: got %v, want %v", got, want)
	}
	if got, want := names(s2.List("pods", "default")), []string{"pods/default/b@3"}; !slices.Equal(got, want) {
		t.Errorf("second: got %v, want %v", got, want)
	}
	if got, want := names(s2.List("nodes", "")), []string{"nodes/n1@6"}; !slices.Equal(got, want) {
		t.Errorf("nodes: got %v, want %v", got, want)
	}
	if s.Seq() != 4 || s2.Seq() != 6 || s2.Len() != 2 {
		t.Errorf("sequences %d and %d, %d objects; want 4 and 6, and 2 objects", s.Seq(), s2.Seq(), s2.Len())
	}
}

func TestListsKeepToTheirResourceAndNamespace(t *testing.T) {
	s := mustApply(t, NewState(decode),
		set(api.Key{Resource: "pods", Namespace: "a", Name: "x"}, ""),
		set(api.Key{Resource: "pods", Namespace: "a-b", Name: "x"}, ""),
		set(api.Key{Resource: "pods", Namespace: "ab", Name: "x"}, ""),
		set(api.Key{Resource: "podsx", Namespace: "a", Name: "x"}, ""),
		set(api.Key{Resource: "pods", Namespace: "a", Name: "x-y"}, ""),
	)
	if got, want := names(s.List("pods", "a")), []string{"pods/a/x@1", "pods/a/x-y@5"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got, want := names(s.List("pods", "")), []string{"pods/a/x@1", "pods/a/x-y@5", "pods/a-b/x@2", "pods/ab/x@3"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestIndexesFollowTheObject(t *testing.T) {
	s := mustApply(t, NewState(decode), set(pod("a"), "1"), set(pod("b"), "1", "node=n1", "owner=u"))
	s = mustApply(t, s, set(pod("a"), "2", "node=n1"))
	check := func(term string, want ...string) {
		t.Helper()
		if got := names(s.Index(term, "pods")); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", term, got, want)
		}
	}
	check("node=n1", "pods/default/a@3", "pods/default/b@2")
	check("owner=u", "pods/default/b@2")
	s = mustApply(t, s, set(pod("a"), "3", "node=n2"), del(pod("b")))
	check("node=n1")
	check("node=n2", "pods/default/a@4")
	check("owner=u")
	check("node=")
}

// A Command records the result of a write request by ID, so that a retry is not executed twice. Here the result is the
// ID followed by the entry's time.
func TestCommandsAreRememberedForTenMinutes(t *testing.T) {
	s := NewState(decode)
	recordCommands := func(at time.Duration, ids ...string) {
		t.Helper()
		e := Entry{Epoch: Epoch{1, 1}, Base: s.Seq(), Time: int64(at)}
		for _, id := range ids {
			e.Commands = append(e.Commands, Command{id, []byte(id + at.String())})
		}
		next, err := s.Apply(1, e)
		if err != nil {
			t.Fatal(err)
		}
		s = next
	}
	expectResult := func(id, want string) {
		t.Helper()
		result, ok := s.Command(id)
		if ok != (want != "") || string(result) != want {
			t.Errorf("%s: got %q, want %q", id, result, want)
		}
	}
	recordCommands(time.Minute, "a", "b")
	recordCommands(9*time.Minute, "b", "c")
	recordCommands(3*time.Minute, "d") // the clock went back; d does not expire before earlier commands
	expectResult("a", "a1m0s")
	expectResult("b", "b9m0s")
	recordCommands(11*time.Minute + 1)
	expectResult("a", "")
	expectResult("b", "b9m0s")
	expectResult("d", "d3m0s")
	recordCommands(19*time.Minute + 1)
	expectResult("b", "")
	expectResult("d", "")
}

func TestCommandsHaveALimit(t *testing.T) {
	s := NewState(decode)
	for i := range CommandLimit/1000 + 1 {
		e := Entry{Epoch: Epoch{1, 1}}
		for j := range 1000 {
			e.Commands = append(e.Commands, Command{ID: fmt.Sprintf("%d.%d", i, j)})
		}
		next, err := s.Apply(1, e)
		if err != nil {
			t.Fatal(err)
		}
		s = next
	}
	_, first := s.Command("0.999")
	_, second := s.Command("1.0")
	if first || !second || open(s.commands).len() != CommandLimit {
		t.Errorf("first thousand kept: %t, second: %t, in all %d; want false, true and %d", first, second, open(s.commands).len(), CommandLimit)
	}
}

func TestWatchHistoryIsLimitedPerResource(t *testing.T) {
	node := api.Key{Resource: "nodes", Name: "n1"}
	s := mustApply(t, NewState(decode), set(node, "1"))
	for range (PastLimit + 1000) / 100 {
		var changes []Change
		for i := range 100 {
			changes = append(changes, set(pod(fmt.Sprint(i)), "x"))
		}
		s = mustApply(t, s, changes...)
	}
	h := NewHub(s)
	// Change 1 is the Node's, so the 1,000 pod changes beyond PastLimit end at 1001.
	if _, _, err := h.Subscribe(1000, func() {}, "pods").Next(1); !errors.Is(err, ErrGone) {
		t.Errorf("one too far back: got %v, want %v", err, ErrGone)
	}
	changes, upTo, err := h.Subscribe(1001, func() {}, "pods").Next(2 * PastLimit)
	if err != nil || len(changes) != PastLimit || changes[0].Seq != 1002 || upTo != s.Seq() {
		t.Errorf("just far enough: %d changes, up to %d, %v; want all changes from 1002", len(changes), upTo, err)
	}
	if changes, _, err := h.Subscribe(0, func() {}, "nodes").Next(10); err != nil || len(changes) != 1 {
		t.Errorf("nodes: %v, %v; want the Node's one change", changes, err)
	}
	if _, _, err := h.Subscribe(0, func() {}).Next(10); !errors.Is(err, ErrGone) {
		t.Errorf("everything: got %v, want %v", err, ErrGone)
	}
	again, err := DecodeState(bytes.NewReader(encoded(t, s)), decode)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := NewHub(again).Subscribe(1000, func() {}, "pods").Next(1); !errors.Is(err, ErrGone) {
		t.Errorf("after a snapshot, one too far back: got %v, want %v", err, ErrGone)
	}
	if changes, _, err := NewHub(again).Subscribe(1001, func() {}, "pods").Next(2 * PastLimit); err != nil || len(changes) != PastLimit {
		t.Errorf("after a snapshot, just far enough: %d changes, %v; want %d", len(changes), err, PastLimit)
	}
}

func TestWatchHistoryIsLimitedInBytes(t *testing.T) {
	value := strings.Repeat("x", 1<<20)
	s := NewState(decode)
	for range 100 {
		s = mustApply(t, s, set(pod("a"), value), set(api.Key{Resource: "nodes", Name: "n1"}, "1"))
	}
	restored, err := DecodeState(bytes.NewReader(encoded(t, s)), decode)
	if err != nil {
		t.Fatal(err)
	}
	for range 100 { // both must compact the same changes
		s = mustApply(t, s, set(pod("a"), value))
		restored = mustApply(t, restored, set(pod("a"), value))
	}
	for name, s := range map[string]*State{"as it was": s, "after a snapshot": restored} {
		const kept = PastBytes >> 20
		h := NewHub(s)
		changes, _, err := h.Subscribe(s.Seq()-kept, func() {}, "pods").Next(2 * kept)
		if err != nil || len(changes) != kept {
			t.Errorf("%s, just far enough: %d changes, %v; want %d", name, len(changes), err, kept)
		}
		if _, _, err := h.Subscribe(s.Seq()-kept-1, func() {}, "pods").Next(1); !errors.Is(err, ErrGone) {
			t.Errorf("%s, one too far back: got %v, want %v", name, err, ErrGone)
		}
		if changes, _, err := h.Subscribe(0, func() {}, "nodes").Next(1000); err != nil || len(changes) != 100 {
			t.Errorf("%s, nodes: %d changes, %v; want 100", name, len(changes), err)
		}
	}
}

func TestAQueueKeepsNothingAliveThatItHasDropped(t *testing.T) {
	items := make([]*[4]int, 5*chunkSize+3)
	var all []weak.Pointer[[4]int]
	for i := range items {
		items[i] = new([4]int)
		all = append(all, weak.Make(items[i]))
	}
	q := push(queue[*[4]int]{}, items)
	clear(items)
	for _, n := range []int{1, chunkSize - 1, 2*chunkSize + 1, 2 * chunkSize} {
		q = drop(q, n)
		runtime.GC()
		if first := slices.IndexFunc(all, func(p weak.Pointer[[4]int]) bool { return p.Value() != nil }); first != len(all)-q.length {
			t.Errorf("with %d left, item %d is alive", q.length, first)
		}
		runtime.KeepAlive(q)
	}
}

// history is what a watcher from the start sees.
func history(t testing.TB, s *State) []string {
	t.Helper()
	changes, _, err := NewHub(s).Subscribe(0, func() {}).Next(1 << 30)
	if err != nil {
		t.Fatal(err)
	}
	lines := make([]string, len(changes))
	show := func(r *Record) string {
		if r == nil {
			return "-"
		}
		return fmt.Sprintf("%s@%d=%s%v", r.Key, r.Seq, r.Value, r.Index)
	}
	for i, c := range changes {
		lines[i] = fmt.Sprintf("%d %s %s", c.Seq, show(c.Old), show(c.New))
	}
	return lines
}

// randomEntry is what a correct leader might propose next.
func randomEntry(r *rand.Rand, s *State) Entry {
	e := Entry{Epoch: Epoch{1, 1}, Base: s.Seq(), Time: s.maxEntryTime + r.Int64N(int64(3*time.Minute))}
	for range r.IntN(4) {
		k := api.Key{
			Resource: []string{"pods", "nodes", "secrets"}[r.IntN(3)], Namespace: []string{"", "a", "b"}[r.IntN(3)],
			Name: fmt.Sprint(r.IntN(10)),
		}
		if r.IntN(3) == 0 {
			e.Changes = append(e.Changes, del(k))
		} else {
			e.Changes = append(e.Changes, set(k, fmt.Sprint(r.Uint32()), "t="+fmt.Sprint(r.IntN(2))))
		}
		if n := r.IntN(4); n > 0 {
			e.Changes[len(e.Changes)-1].Author = &command.Author{User: fmt.Sprint(n)}
		}
	}
	for range r.IntN(2) {
		e.Commands = append(e.Commands, Command{fmt.Sprint(r.IntN(20)), []byte(fmt.Sprint(r.Uint32()))})
	}
	return e
}

func TestSnapshotRoundTrip(t *testing.T) {
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 0))
		s, viaSnapshot, viaLog := NewState(decode), NewState(decode), NewState(decode)
		for range 200 {
			e := randomEntry(r, s)
			data, err := EncodeEntry(e)
			if err != nil {
				t.Fatal(err)
			}
			fromLog, err := DecodeEntry(data)
			if err != nil {
				t.Fatal(err)
			}
			for _, next := range []struct {
				state *(*State)
				entry Entry
			}{{&s, e}, {&viaSnapshot, e}, {&viaLog, fromLog}} {
				if *next.state, err = (*next.state).Apply(1, next.entry); err != nil {
					t.Fatal(err)
				}
			}
			if r.IntN(10) == 0 {
				if viaSnapshot, err = DecodeState(bytes.NewReader(encoded(t, viaSnapshot)), decode); err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
			}
		}
		if !bytes.Equal(encoded(t, s), encoded(t, viaSnapshot)) || !bytes.Equal(encoded(t, s), encoded(t, viaLog)) {
			t.Fatalf("seed %d: the same entries made different states", seed)
		}
		if diff := cmp.Diff(history(t, s), history(t, viaSnapshot)); diff != "" {
			t.Fatalf("seed %d: %s", seed, diff)
		}
		if diff := cmp.Diff(names(s.Index("t=1", "pods")), names(viaSnapshot.Index("t=1", "pods"))); diff != "" {
			t.Fatalf("seed %d: %s", seed, diff)
		}
	}
}

func TestADamagedSnapshotIsFound(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	s := NewState(decode)
	for range 50 {
		next, err := s.Apply(1, randomEntry(r, s))
		if err != nil {
			t.Fatal(err)
		}
		s = next
	}
	good := encoded(t, s)
	for range 2000 {
		bad := slices.Clone(good)
		if r.IntN(2) == 0 {
			bad = bad[:r.IntN(len(bad))]
		} else {
			bad[r.IntN(len(bad))] ^= 1 << r.IntN(8)
		}
		if _, err := DecodeState(bytes.NewReader(bad), decode); err == nil {
			t.Fatal("a damaged snapshot was read without an error")
		}
	}
	if _, err := DecodeState(bytes.NewReader(append(good, 0)), decode); err == nil {
		t.Error("a snapshot with a trailing byte was read without an error")
	}
	newer := bytes.Replace(good, []byte("snapshot 1"), []byte("snapshot 2"), 1)
	if _, err := DecodeState(bytes.NewReader(newer), decode); err == nil || !strings.Contains(err.Error(), "newer agent") {
		t.Errorf("a snapshot of format 2: got %v, want an error about a newer agent", err)
	}
}

func TestEntriesHaveAVersionAndALimit(t *testing.T) {
	if _, err := DecodeEntry([]byte{2}); err == nil || !strings.Contains(err.Error(), "upgrade the agent") {
		t.Errorf("an entry of format 2: got %v, want advice to upgrade", err)
	}
	if _, err := DecodeEntry(nil); err == nil {
		t.Error("an empty entry was decoded without an error")
	}
	if _, err := EncodeEntry(Entry{Changes: []Change{{Key: pod("a"), Value: make([]byte, EntryLimit)}}}); err == nil {
		t.Error("too large an entry was encoded without an error")
	}
	e := Entry{
		Epoch: Epoch{1, 2}, Base: 3, Time: time.Now().UnixNano(),
		Changes:  []Change{del(pod("a")), set(pod("b"), ""), set(pod("c"), "1", "i"), del(pod("d"))},
		Commands: []Command{{"id", []byte("result")}},
	}
	for i, author := range []*command.Author{{User: "u", Client: "c", Node: "n"}, {Actor: "a/b"}, {Actor: "a/b"}} {
		e.Changes[i].Author = author
	}
	data, err := EncodeEntry(e)
	if err != nil {
		t.Fatal(err)
	}
	again, err := DecodeEntry(data)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(e, again); diff != "" {
		t.Error(diff)
	}
}

// The queue is immutable, so every earlier version must still match its slice at the end.
func TestQueue(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var q queue[int]
	var want []int
	type version struct {
		q    queue[int]
		want []int
	}
	var versions []version
	for i := range 400 {
		if r.IntN(3) == 0 {
			n := r.IntN(1 + r.IntN(2)*700 + r.IntN(chunkSize))
			q, want = drop(q, n), want[min(n, len(want)):]
		} else {
			items := make([]int, r.IntN(1+r.IntN(2)*400+r.IntN(chunkSize)))
			for j := range items {
				items[j] = i*1000 + j
			}
			q, want = push(q, items), append(slices.Clone(want), items...)
		}
		versions = append(versions, version{q, want})
	}
	for _, v := range versions {
		if v.q.length != len(v.want) {
			t.Fatalf("length %d, want %d", v.q.length, len(v.want))
		}
		for i, n := range v.want {
			if v.q.at(i) != n {
				t.Fatalf("item %d is %d, want %d", i, v.q.at(i), n)
			}
		}
	}
}

func FuzzDecodeEntry(f *testing.F) {
	r := rand.New(rand.NewPCG(1, 3))
	s := NewState(decode)
	for range 20 {
		e := randomEntry(r, s)
		data, err := EncodeEntry(e)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
		if s, err = s.Apply(1, e); err != nil {
			f.Fatal(err)
		}
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		e, err := DecodeEntry(data)
		if err != nil {
			return
		}
		e.Epoch, e.Base = Epoch{1, 1}, 0
		s, err := NewState(decode).Apply(1, e)
		if err != nil {
			return
		}
		if _, err := DecodeState(bytes.NewReader(encoded(t, s)), decode); err != nil {
			t.Fatal(err)
		}
	})
}

// The fuzzer cannot guess the checksum, so it supplies everything except the end frame.
func FuzzDecodeState(f *testing.F) {
	const end = 8 // bytes of the last frame
	r := rand.New(rand.NewPCG(1, 4))
	s := NewState(decode)
	for range 20 {
		next, err := s.Apply(1, randomEntry(r, s))
		if err != nil {
			f.Fatal(err)
		}
		s = next
		data := encoded(f, s)
		f.Add(data[:len(data)-end])
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var whole bytes.Buffer
		e := &encoder{w: bufio.NewWriter(&whole)}
		e.write(data)
		e.end()
		if err := e.w.Flush(); err != nil {
			t.Fatal(err)
		}
		s, err := DecodeState(&whole, decode)
		if err != nil {
			return
		}
		again, err := DecodeState(bytes.NewReader(encoded(t, s)), decode)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(encoded(t, s), encoded(t, again)) {
			t.Fatal("the state changed in a round trip")
		}
	})
}

func TestWithoutPastKeepsObjects(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	s := NewState(decode)
	for range 200 {
		next, err := s.Apply(1, randomEntry(r, s))
		if err != nil {
			t.Fatal(err)
		}
		s = next
	}
	whole := encoded(t, s)
	bare := encoded(t, s.WithoutPast())
	if len(bare) >= len(whole) {
		t.Errorf("%d bytes without the past, %d with it", len(bare), len(whole))
	}
	again, err := DecodeState(bytes.NewReader(bare), decode)
	if err != nil {
		t.Fatal(err)
	}
	if again.Seq() != s.Seq() || again.Last("pods") != s.Last("pods") {
		t.Errorf("change %d, of pods %d; want %d and %d", again.Seq(), again.Last("pods"), s.Seq(), s.Last("pods"))
	}
	if diff := cmp.Diff(names(s.List("pods", "")), names(again.List("pods", ""))); diff != "" {
		t.Error(diff)
	}
}
