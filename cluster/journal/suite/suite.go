// Package suite is the contract test suite for implementations of the journal.
package suite

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
)

// Subject is a journal under test, with hooks for injecting faults.
type Subject struct {
	Journal journal.Journal
	// LoseNext makes the next proposal lose leadership while it is in flight.
	LoseNext func()
	// Elect restores this member's leadership, if that does not happen automatically.
	Elect func()
	// SetFull sets whether the disk is full.
	SetFull func(full bool)
	// Reopen restarts the member and returns its new journal.
	Reopen func() journal.Journal
}

// Decode is a decoder for the suite's objects: the value becomes an annotation.
func Decode(key api.Key, value []byte, seq uint64) (api.Object, error) {
	return &metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{
		Namespace: key.Namespace, Name: key.Name, ResourceVersion: fmt.Sprint(seq),
		Annotations: map[string]string{"value": string(value)},
	}}, nil
}

// Pod is the key of one of the suite's objects.
func Pod(name string) api.Key { return api.Key{Resource: "pods", Namespace: "default", Name: name} }

// Set is a change that sets an object.
func Set(name, value string) journal.Change {
	return journal.Change{Key: Pod(name), Value: []byte(value), Index: []string{"value=" + value}}
}

// Delete is a change that deletes an object.
func Delete(name string) journal.Change { return journal.Change{Key: Pod(name)} }

// Led waits until j is the leader and returns its epoch.
func Led(t testing.TB, j journal.Journal) journal.Epoch {
	t.Helper()
	elected := make(chan journal.Epoch, 1)
	j.Leadership(func(l journal.Leadership) {
		if l.Leader {
			select {
			case elected <- l.Epoch:
			default:
			}
		}
	})
	select {
	case epoch := <-elected:
		return epoch
	case <-time.After(3 * time.Minute):
		t.Fatal("no leader was elected")
		panic("unreachable")
	}
}

// Propose proposes changes based on j's current state.
func Propose(t testing.TB, j journal.Journal, epoch journal.Epoch, changes ...journal.Change) error {
	t.Helper()
	return j.Propose(t.Context(), journal.Entry{
		Epoch: epoch, Base: j.Hub().Seq(), Time: time.Now().UnixNano(), Changes: changes,
	})
}

func mustBe(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

// listPods formats each object as NAME@VERSION=VALUE.
func listPods(h *journal.Hub) []string {
	var lines []string
	for _, r := range h.List("pods", "") {
		lines = append(lines, fmt.Sprintf("%s@%d=%s", r.Key.Name, r.Seq, r.Value))
	}
	return lines
}

func mustHavePods(t *testing.T, j journal.Journal, want ...string) {
	t.Helper()
	if got := listPods(j.Hub()); !slices.Equal(got, want) {
		t.Fatalf("got pods %v, want %v", got, want)
	}
}

// Run runs the suite. open creates an empty journal.
func Run(t *testing.T, open func(t *testing.T) *Subject) {
	for _, c := range []struct {
		name string
		test func(t *testing.T, s *Subject)
	}{
		{"a write is readable once it is acknowledged", testReadAfterWrite},
		{"an entry with the wrong epoch or base sequence number changes nothing", testStaleProposals},
		{"concurrent proposers each write once", testConcurrentProposals},
		{"an entry stays atomic if leadership is lost during its proposal", testLeadershipLoss},
		{"a full disk accepts only deletions and vital changes", testFullDisk},
		{"a restart keeps objects, watch history and commands", testRestart},
		{"a closed journal writes nothing", testClose},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := open(t)
			t.Cleanup(func() {
				if err := s.Journal.Close(); err != nil {
					t.Error(err)
				}
			})
			c.test(t, s)
		})
	}
}

func testReadAfterWrite(t *testing.T, s *Subject) {
	j := s.Journal
	epoch := Led(t, j)
	var woken int
	cursor := j.Hub().Subscribe(0, func() { woken++ }, "pods")
	must.Succeed(t, Propose(t, j, epoch, Set("a", "1"), Set("b", "1")))
	mustHavePods(t, j, "a@1=1", "b@2=1")
	must.Succeed(t, Propose(t, j, epoch, Delete("a"), Set("b", "2"), Set("c", "1")))
	mustHavePods(t, j, "b@4=2", "c@5=1")
	changes, upTo, err := cursor.Next(100)
	must.Succeed(t, err)
	if len(changes) != 5 || upTo != 5 || woken != 1 {
		t.Errorf("%d changes up to %d after %d wakes, want 5 up to 5 after 1", len(changes), upTo, woken)
	}
	if found := j.Hub().Index("value=1", "pods"); len(found) != 1 || found[0].Key != Pod("c") {
		t.Errorf("index lookup returned %v, want only pod c", found)
	}
	r, _ := j.Hub().Get(Pod("b"))
	object, err := r.Object()
	must.Succeed(t, err)
	if object.GetAnnotations()["value"] != "2" || object.GetResourceVersion() != "4" {
		t.Errorf("pod b decoded to %v, want value 2 at resourceVersion 4", object)
	}
	must.Succeed(t, j.Barrier(t.Context()))
	must.Succeed(t, j.VerifyLeader(t.Context()))
	seq, err := j.ReadIndex(t.Context())
	must.Succeed(t, err)
	if seq != 5 {
		t.Errorf("the read index is %d, want 5", seq)
	}
	must.Succeed(t, j.Hub().Reached(t.Context(), seq))
	if e := j.Hub().Snapshot().Epoch(); e != epoch {
		t.Errorf("applied epoch %v, want %v", e, epoch)
	}
}

func testStaleProposals(t *testing.T, s *Subject) {
	j := s.Journal
	epoch := Led(t, j)
	must.Succeed(t, Propose(t, j, epoch, Set("a", "1")))
	for _, e := range []journal.Entry{
		{Epoch: journal.Epoch{Incarnation: epoch.Incarnation, Term: epoch.Term - 1}, Base: 1},
		{Epoch: journal.Epoch{Incarnation: epoch.Incarnation, Term: epoch.Term + 1}, Base: 1},
		{Epoch: journal.Epoch{Incarnation: epoch.Incarnation + 1, Term: epoch.Term}, Base: 1},
		{Epoch: epoch, Base: 0},
		{Epoch: epoch, Base: 2},
	} {
		e.Changes = []journal.Change{Set("a", "2"), Set("b", "2")}
		e.Commands = []journal.Command{{ID: "refused"}}
		mustBe(t, j.Propose(t.Context(), e), journal.ErrRefused)
	}
	mustHavePods(t, j, "a@1=1")
	if _, ok := j.Hub().Command("refused"); ok {
		t.Error("a command of a refused entry is remembered")
	}
	must.Succeed(t, Propose(t, j, epoch, Set("b", "1")))
}

func testConcurrentProposals(t *testing.T, s *Subject) {
	const proposers, each = 8, 20
	j := s.Journal
	epoch := Led(t, j)
	var all sync.WaitGroup
	for p := range proposers {
		all.Go(func() {
			for i := range each {
				for {
					err := Propose(t, j, epoch, Set(fmt.Sprintf("%d-%d", p, i), "x"))
					if err == nil {
						break
					}
					if !errors.Is(err, journal.ErrRefused) {
						t.Error(err)
						return
					}
				}
			}
		})
	}
	all.Wait()
	if n := len(j.Hub().List("pods", "")); n != proposers*each || j.Hub().Seq() != proposers*each {
		t.Errorf("%d objects after %d changes, want %d", n, j.Hub().Seq(), proposers*each)
	}
}

func testLeadershipLoss(t *testing.T, s *Subject) {
	j := s.Journal
	var mu sync.Mutex
	var notifications []journal.Leadership
	j.Leadership(func(l journal.Leadership) {
		mu.Lock()
		defer mu.Unlock()
		notifications = append(notifications, l)
	})
	epoch := Led(t, j)
	cursor := j.Hub().Subscribe(0, func() {}, "pods")
	must.Succeed(t, Propose(t, j, epoch, Set("a", "1")))
	for range 3 {
		s.LoseNext()
		base := j.Hub().Seq()
		before := listPods(j.Hub())
		mustBe(t, Propose(t, j, epoch, Set("x", "1"), Set("y", "1")), journal.ErrUnknownOutcome)
		s.Elect()
		deadline := time.Now().Add(3 * time.Minute)
		var next journal.Epoch
		for next.Term <= epoch.Term {
			if time.Now().After(deadline) {
				t.Fatal("leadership did not come back in a higher term")
			}
			next = Led(t, j)
		}
		if seq := j.Hub().Seq(); seq != base && seq != base+2 {
			t.Fatalf("half a batch was written: %d after %d", seq, base)
		} else if seq == base && !slices.Equal(before, listPods(j.Hub())) {
			t.Fatal("objects changed, but the sequence number did not")
		}
		mustBe(t, Propose(t, j, epoch, Set("z", "1")), journal.ErrRefused)
		epoch = next
		must.Succeed(t, Propose(t, j, epoch, Set("b", "1")))
	}
	changes, upTo, err := cursor.Next(100)
	must.Succeed(t, err)
	if upTo != j.Hub().Seq() || len(changes) != int(upTo) {
		t.Errorf("a watcher saw %d changes up to %d, want all %d", len(changes), upTo, j.Hub().Seq())
	}
	mu.Lock()
	defer mu.Unlock()
	var last uint64
	for i, l := range notifications {
		if i > 0 && l == notifications[i-1] {
			t.Errorf("notified of %v twice", l)
		}
		if l.Leader && l.Epoch.Term <= last {
			t.Errorf("notified of term %d after term %d, want increasing terms", l.Epoch.Term, last)
		}
		if l.Leader {
			last = l.Epoch.Term
		}
	}
	if last != epoch.Term {
		t.Errorf("notified up to term %d, want %d", last, epoch.Term)
	}
}

func testFullDisk(t *testing.T, s *Subject) {
	j := s.Journal
	epoch := Led(t, j)
	must.Succeed(t, Propose(t, j, epoch, Set("a", "1"), Set("b", "1")))
	s.SetFull(true)
	mustBe(t, Propose(t, j, epoch, Set("c", "1")), journal.ErrNoRoom)
	mustBe(t, Propose(t, j, epoch, Delete("a"), Set("c", "1")), journal.ErrNoRoom)
	must.Succeed(t, Propose(t, j, epoch, Delete("a")))
	ending := Set("b", "ending")
	ending.Vital = true
	must.Succeed(t, Propose(t, j, epoch, ending))
	must.Succeed(t, j.VerifyLeader(t.Context()))
	mustHavePods(t, j, "b@4=ending")
	s.SetFull(false)
	must.Succeed(t, Propose(t, j, epoch, Set("c", "1")))
	mustHavePods(t, j, "b@4=ending", "c@5=1")
}

func testRestart(t *testing.T, s *Subject) {
	epoch := Led(t, s.Journal)
	var want []string
	for round := range 4 {
		j := s.Journal
		must.Succeed(t, j.Propose(t.Context(), journal.Entry{
			Epoch: epoch, Base: j.Hub().Seq(), Time: time.Now().UnixNano(),
			Changes:  []journal.Change{Set("a", fmt.Sprint(round)), Set(fmt.Sprint(round), "x"), Delete("none")},
			Commands: []journal.Command{{ID: fmt.Sprint("command ", round), Result: fmt.Append(nil, round)}},
		}))
		old := j
		s.Journal = s.Reopen()
		if err := Propose(t, old, epoch, Set("old", "x")); !errors.Is(err, journal.ErrNotLeader) {
			t.Errorf("proposal to the journal from before the restart: got %v, want %v", err, journal.ErrNotLeader)
		}
		next := Led(t, s.Journal)
		if next.Term <= epoch.Term || next.Incarnation != epoch.Incarnation {
			t.Errorf("epoch after the restart is %v, want a higher term in the same incarnation as %v", next, epoch)
		}
		epoch = next
		// Each round uses three sequence numbers: for pod a, for a new pod, and for the deletion of a missing
		// pod, which causes no watch event.
		want = append(want, fmt.Sprintf("%d@%d=x", round, 3*round+2))
		mustHavePods(t, s.Journal, append(slices.Clone(want), fmt.Sprintf("a@%d=%d", 3*round+1, round))...)
		for i := range round + 1 {
			if result, ok := s.Journal.Hub().Command(fmt.Sprint("command ", i)); !ok || string(result) != fmt.Sprint(i) {
				t.Errorf("command %d: got result %q, found %t; want its number as the result", i, result, ok)
			}
		}
		cursor := s.Journal.Hub().Subscribe(2, func() {}, "pods") // skips the first round's events
		changes, upTo, err := cursor.Next(100)
		must.Succeed(t, err)
		if len(changes) != 2*round || upTo != uint64(3*round+3) {
			t.Errorf("%d changes up to %d since 2, want %d", len(changes), upTo, 2*round)
		}
		for i, c := range changes {
			previousRound := i / 2 // two events per round
			if c.New.Key == Pod("a") && (c.Old == nil || string(c.Old.Value) != fmt.Sprint(previousRound)) {
				t.Errorf("change %d has lost its old value", c.Seq)
			}
		}
	}
}

func testClose(t *testing.T, s *Subject) {
	j := s.Journal
	epoch := Led(t, j)
	must.Succeed(t, Propose(t, j, epoch, Set("a", "1")))
	must.Succeed(t, j.Close())
	mustBe(t, Propose(t, j, epoch, Set("b", "1")), journal.ErrNotLeader)
	mustBe(t, j.VerifyLeader(context.Background()), journal.ErrNotLeader)
	_, err := j.ReadIndex(context.Background())
	mustBe(t, err, journal.ErrNotLeader)
	mustHavePods(t, j, "a@1=1")
}
