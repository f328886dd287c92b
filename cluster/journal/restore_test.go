package journal_test

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/suite"
	"github.com/troupe-sh/troupe/internal/must"
)

// An Epoch is a leader's fencing token: the Raft term, and an incarnation that each restore raises. A restore sends a
// snapshot through the log in consecutive parts. It advances the sequence number by a billion, so that no resource
// version is reused.
//
// Apply takes the Raft term in which an entry was logged. suite.Set(name, value) stores a pod, and each change takes
// the next sequence number. A Hub publishes states to watchers.

func TestTheEpochIsThatOfTheLastEntry(t *testing.T) {
	s := journal.NewState(suite.Decode)
	if got := s.Epoch(); got != (journal.Epoch{Incarnation: 1}) {
		t.Errorf("a new state has the epoch %v, want incarnation 1 and term 0", got)
	}
	for _, want := range []uint64{1, 1, 3} {
		next, err := s.Apply(want, journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: want}, Base: s.Seq(), Changes: []journal.Change{suite.Set("a", "1")}})
		if err != nil {
			t.Fatal(err)
		}
		s = next
		if got := s.Epoch(); got != (journal.Epoch{Incarnation: 1, Term: want}) {
			t.Errorf("after an entry of term %d: %v", want, got)
		}
	}
	if _, err := s.Apply(4, journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 3}, Base: s.Seq()}); !errors.Is(err, journal.ErrRefused) {
		t.Errorf("an entry of another term: %v, want ErrRefused", err)
	}
	if again := reencoded(t, s); again.Epoch() != s.Epoch() {
		t.Errorf("%v came back as %v", s.Epoch(), again.Epoch())
	}
}

// reencoded returns s after a round trip through a snapshot.
func reencoded(t *testing.T, s *journal.State) *journal.State {
	t.Helper()
	var b bytes.Buffer
	if err := s.Encode(&b); err != nil {
		t.Fatal(err)
	}
	again, err := journal.DecodeState(&b, suite.Decode)
	if err != nil {
		t.Fatal(err)
	}
	return again
}

// A snapshot taken during a restore keeps the parts received so far.
func TestRestoreTakesItsPartsInOrderOrNotAtAll(t *testing.T) {
	epoch := journal.Epoch{Incarnation: 1, Term: 2}
	apply := func(s *journal.State, e journal.Entry) (*journal.State, error) {
		e.Epoch, e.Base = epoch, s.Seq()
		data, err := journal.EncodeEntry(e)
		if err != nil {
			t.Fatal(err)
		}
		if e, err = journal.DecodeEntry(data); err != nil {
			t.Fatal(err)
		}
		return s.Apply(epoch.Term, e)
	}
	set := func(name, value string) journal.Entry {
		return journal.Entry{Changes: []journal.Change{suite.Set(name, value)}, Commands: []journal.Command{{ID: name}}}
	}
	old := must.Get(apply(journal.NewState(suite.Decode), set("a", "saved")))(t)
	var file bytes.Buffer
	if err := old.Encode(&file); err != nil {
		t.Fatal(err)
	}
	data := file.Bytes()
	// part returns part n of the restore id, with data[from:to].
	part := func(id string, n, from, to int) journal.Entry {
		return journal.Entry{Restore: &journal.Restore{ID: id, Part: n, Last: to == len(data), Data: data[from:to]}}
	}
	refused := func(s *journal.State, e journal.Entry) {
		t.Helper()
		if _, err := apply(s, e); !errors.Is(err, journal.ErrRefused) {
			t.Errorf("got %v, want %v", err, journal.ErrRefused)
		}
	}
	third := len(data) / 3
	s := must.Get(apply(old, set("a", "later")))(t)
	s = must.Get(apply(s, set("b", "later")))(t)
	refused(s, part("r", 1, third, 2*third)) // part 0 is missing
	refused(s, part("r", 0, 3, len(data)))   // not a valid snapshot
	s = must.Get(apply(s, part("r", 0, 0, third)))(t)
	refused(s, part("other", 1, third, 2*third))
	refused(s, part("r", 2, 2*third, len(data))) // part 1 is missing
	refused(must.Get(apply(s, set("c", "between")))(t), part("r", 1, third, 2*third))
	s = must.Get(apply(s, part("r", 1, third, 2*third)))(t)
	s = reencoded(t, s)
	hub := journal.NewHub(s)
	watch := hub.Subscribe(s.Seq(), func() {}, "pods")
	next := must.Get(apply(s, part("r", 2, 2*third, len(data))))(t)
	hub.Publish(next)
	if r, ok := next.Get(suite.Pod("a")); !ok || string(r.Value) != "saved" || r.Seq != 1 {
		t.Errorf("a is %v, want the saved version", r)
	}
	// Three changes preceded the restore: a twice, and b.
	if next.Len() != 1 || next.Incarnation() != 2 || next.Seq() != 3+1_000_000_000 || next.Epoch().Term != epoch.Term {
		t.Errorf("%d objects, epoch %v, change %d; want one object, incarnation 2 in the same term, and change 1000000003", next.Len(), next.Epoch(), next.Seq())
	}
	if _, _, err := watch.Next(1); !errors.Is(err, journal.ErrGone) {
		t.Errorf("a watcher got %v, want %v", err, journal.ErrGone)
	}
	if _, ok := next.Command("b"); ok {
		t.Error("a command is remembered whose effect is gone")
	}
	refused(next, set("a", "the old incarnation"))
	epoch.Incarnation = 2
	next = reencoded(t, must.Get(apply(next, set("a", "new")))(t))
	if changes, _, err := journal.NewHub(next).Subscribe(next.Seq()-1, func() {}, "pods").Next(9); err != nil || len(changes) != 1 ||
		string(changes[0].Old.Value) != "saved" {
		t.Errorf("after the restore: got %v, %v; want one change from the saved version", changes, err)
	}
}

// The state reaches sequence number 2, so two waiters return, and the third waits until it is canceled.
func TestReachedWaitsForANumber(t *testing.T) {
	h := journal.NewHub(journal.NewState(suite.Decode))
	ctx, cancel := context.WithCancel(t.Context())
	reached := make(chan error)
	for _, seq := range []uint64{1, 2, 3} {
		go func() { reached <- h.Reached(ctx, seq) }()
	}
	if err := h.Reached(ctx, 0); err != nil {
		t.Fatal(err)
	}
	// Deleting a missing object uses a sequence number, but produces no watch event.
	next, err := h.Snapshot().Apply(1, journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Changes: []journal.Change{suite.Delete("a"), suite.Delete("b")}})
	if err != nil {
		t.Fatal(err)
	}
	h.Publish(next)
	for range 2 {
		if err := <-reached; err != nil {
			t.Error(err)
		}
	}
	cancel()
	if err := <-reached; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
}
