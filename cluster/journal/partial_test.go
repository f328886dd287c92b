package journal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
)

// A partial replica is the subset of the cluster state that a worker node has. Follow applies changes to it, and
// Replace a full list, like an informer's relist.
//
// Their number argument is the sequence number that the replica reaches, like etcd's revision. An Epoch identifies the
// leader: its Raft term, and an incarnation that each restore raises. A Hub publishes states to cursors, which are
// watches.

// decodeUID decodes a value "uid:…".
func decodeUID(key api.Key, value []byte, seq uint64) (api.Object, error) {
	uid, _, ok := strings.Cut(string(value), ":")
	if !ok {
		return nil, fmt.Errorf("decode %s: %q", key, value)
	}
	return &metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{Name: key.Name, UID: types.UID(uid), ResourceVersion: fmt.Sprint(seq)}}, nil
}

// placed returns a change that takes effect at sequence number at, which Replace ignores. seq is the object's resource
// version. value is "UID:CONTENT", or empty for a deletion.
func placed(at, seq uint64, resource, name, value string) Placed {
	p := Placed{At: at, Seq: seq, Change: Change{Key: api.Key{Resource: resource, Namespace: "d", Name: name}}}
	if value != "" {
		p.Value, p.Index = []byte(value), []string{"value=" + value}
	}
	return p
}

var firstEpoch = Epoch{Incarnation: 1, Term: 1}

// readEvents returns a cursor's events. It reads batches of size most. "12 +a=v@4" creates a at sequence number 12,
// with value v and resource version 4. "-" marks a deletion, and an update has no sign.
func readEvents(t *testing.T, c *Cursor, most int) (lines []string) {
	t.Helper()
	for {
		changes, _, err := c.Next(most)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range changes {
			switch {
			case c.New == nil:
				lines = append(lines, fmt.Sprintf("%d -%s", c.Seq, c.Old.Key.Name))
			case c.Old == nil:
				lines = append(lines, fmt.Sprintf("%d +%s=%s@%d", c.Seq, c.New.Key.Name, c.New.Value, c.New.Seq))
			default:
				lines = append(lines, fmt.Sprintf("%d %s=%s@%d", c.Seq, c.New.Key.Name, c.New.Value, c.New.Seq))
			}
		}
		if len(changes) < most {
			return lines
		}
	}
}

func TestAPartialReplicaEmitsWatchEvents(t *testing.T) {
	for most := 1; most < 5; most++ {
		base, err := NewState(decodeUID).Replace(firstEpoch, 10, []Placed{
			placed(0, 2, "pods", "a", "u1:x"), placed(0, 3, "pods", "b", "u2:x"), placed(0, 9, "secrets", "s", "u3:x"),
		})
		if err != nil {
			t.Fatal(err)
		}
		hub := NewHub(base)
		c := hub.Subscribe(10, func() {})
		follow := func(seq uint64, changes ...Placed) {
			t.Helper()
			next, err := hub.Snapshot().Follow(firstEpoch, seq, changes)
			if err != nil {
				t.Fatal(err)
			}
			hub.Publish(next)
		}
		expectEvents := func(want ...string) {
			t.Helper()
			if got := readEvents(t, c, most); !slices.Equal(got, want) {
				t.Errorf("batch size %d: got %q, want %q", most, got, want)
			}
		}
		// Pod c brings two older Secrets into the node's view. Events with the same number are sorted by resource.
		follow(15,
			placed(12, 4, "secrets", "old", "u4:x"), placed(12, 5, "secrets", "older", "u5:x"), placed(12, 12, "pods", "c", "u6:x"),
			placed(13, 3, "pods", "b", "u2:x"), // already in the replica
			placed(14, 0, "pods", "nobody", ""),
			placed(15, 0, "pods", "a", ""))
		expectEvents("12 +c=u6:x@12", "12 +old=u4:x@4", "12 +older=u5:x@5", "15 -a")
		follow(20) // a bookmark
		expectEvents()
		if hub.Seq() != 20 || len(hub.Index("value=u1:x", "pods")) != 0 || len(hub.Index("value=u6:x", "pods")) != 1 {
			t.Error("wrong sequence number or indexes after a bookmark")
		}

		next, err := hub.Snapshot().Replace(Epoch{Incarnation: 2, Term: 1}, 30, []Placed{
			placed(0, 12, "pods", "c", "u6:x"),  // as before
			placed(0, 25, "pods", "b", "u9:x"),  // re-created with a new UID
			placed(0, 21, "pods", "d", "u10:x"), // new
			placed(0, 4, "secrets", "old", "u4:y"), placed(0, 7, "secrets", "came", "u11:x"),
		})
		if err != nil {
			t.Fatal(err)
		}
		hub.Publish(next)
		// An object that is newer than the replica (20) appears at its resource version. All other differences appear
		// at 30, the version of the list.
		expectEvents("21 +d=u10:x@21", "25 -b", "25 +b=u9:x@25", "30 old=u4:y@4", "30 +came=u11:x@7", "30 -older", "30 -s")
		if hub.Snapshot().Incarnation() != 2 {
			t.Error("Replace did not adopt incarnation 2")
		}
	}
}

func TestAPartialReplicaRefusesInvalidUpdates(t *testing.T) {
	s, err := NewState(decodeUID).Replace(firstEpoch, 10, []Placed{placed(0, 2, "pods", "a", "u1:x")})
	if err != nil {
		t.Fatal(err)
	}
	for name, try := range map[string]func() (*State, error){
		"Follow to an older version": func() (*State, error) { return s.Follow(firstEpoch, 9, nil) },
		"a change that is known": func() (*State, error) {
			return s.Follow(firstEpoch, 12, []Placed{placed(10, 10, "pods", "b", "u:x")})
		},
		"a change of the future": func() (*State, error) {
			return s.Follow(firstEpoch, 12, []Placed{placed(13, 13, "pods", "b", "u:x")})
		},
		"changes out of order": func() (*State, error) {
			return s.Follow(firstEpoch, 12, []Placed{placed(12, 12, "pods", "b", "u:x"), placed(11, 11, "pods", "c", "u:x")})
		},
		"an object without a version": func() (*State, error) {
			return s.Follow(firstEpoch, 12, []Placed{placed(12, 0, "pods", "b", "u:x")})
		},
		"an object of a later change": func() (*State, error) {
			return s.Follow(firstEpoch, 12, []Placed{placed(11, 12, "pods", "b", "u:x")})
		},
		"an object without a name": func() (*State, error) {
			return s.Follow(firstEpoch, 12, []Placed{placed(11, 11, "pods", "", "u:x")})
		},
		"Replace at an older version":       func() (*State, error) { return s.Replace(firstEpoch, 9, nil) },
		"other objects at the same version": func() (*State, error) { return s.Replace(firstEpoch, 10, nil) },
		"an object without a value": func() (*State, error) {
			return s.Replace(firstEpoch, 12, []Placed{placed(0, 11, "pods", "b", "")})
		},
	} {
		if _, err := try(); !errors.Is(err, ErrRefused) {
			t.Errorf("%s: got %v, want ErrRefused", name, err)
		}
	}
	if same, err := s.Replace(firstEpoch, 10, []Placed{placed(0, 2, "pods", "a", "u1:x")}); err != nil || same.Seq() != 10 {
		t.Errorf("Replace with the same state: got %v, want no error", err)
	}
}

// A watcher that applies the events of Replace ends up with the replacement state.
func TestReplaceEmitsTheDifference(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 1))
		records := func(upTo uint64) (all []Placed) {
			numbers := r.Perm(int(upTo))
			for i := range 12 {
				if r.IntN(2) == 0 {
					all = append(all, placed(0, uint64(numbers[i]+1), []string{"pods", "secrets"}[i%2], fmt.Sprint("o", i), fmt.Sprintf("u%d:%d", r.IntN(2), r.IntN(2))))
				}
			}
			return all
		}
		s, err := NewState(decodeUID).Replace(firstEpoch, 20, records(20))
		if err != nil {
			t.Fatal(err)
		}
		hub := NewHub(s)
		held := map[api.Key]*Record{}
		for _, resource := range []string{"pods", "secrets"} {
			for _, record := range s.List(resource, "") {
				held[record.Key] = record
			}
		}
		c := hub.Subscribe(20, func() {})
		if s, err = s.Replace(firstEpoch, 40, records(40)); err != nil {
			t.Fatal(err)
		}
		hub.Publish(s)
		for more := true; more; {
			changes, _, err := c.Next(2)
			if err != nil {
				t.Fatal(err)
			}
			more = len(changes) >= 2
			for _, c := range changes {
				key := c.New
				if key == nil {
					key = c.Old
				}
				if held[key.Key] != c.Old {
					t.Fatalf("seed %d: the old object in an event of %s is not the one last delivered", seed, key.Key)
				}
				if held[key.Key] = c.New; c.New == nil {
					delete(held, key.Key)
				}
			}
		}
		if len(held) != s.Len() {
			t.Fatalf("seed %d: the events yield %d objects, want %d", seed, len(held), s.Len())
		}
		for key, record := range held {
			if now, ok := s.Get(key); !ok || now != record {
				t.Fatalf("seed %d: %s differs from its last event", seed, key)
			}
		}
	}
}

// The list has one pod more than the watch history holds (PastLimit). Their versions run from 2 to PastLimit+2.
func TestAnOversizedReplaceExpiresWatches(t *testing.T) {
	s, err := NewState(decodeUID).Replace(firstEpoch, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	hub := NewHub(s)
	c := hub.Subscribe(1, func() {})
	var all []Placed
	for i := range uint64(PastLimit + 1) {
		all = append(all, placed(0, i+2, "pods", fmt.Sprint(i), "u:x"))
	}
	if s, err = s.Replace(firstEpoch, PastLimit+10, all); err != nil {
		t.Fatal(err)
	}
	hub.Publish(s)
	if _, _, err := c.Next(10); !errors.Is(err, ErrGone) {
		t.Errorf("got %v, want ErrGone", err)
	}
	if changes, err := s.Since(s.Seq(), "pods"); err != nil || len(changes) != 0 {
		t.Errorf("since the latest version: got %d changes, %v; want none", len(changes), err)
	}
	if changes, err := s.Since(s.Seq()-20, "pods"); err != nil || len(changes) != 12 {
		t.Errorf("in the last 20 versions: got %d changes, %v; want 12, because the last 8 have no object", len(changes), err)
	}
}
