package journal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/api"
)

func followWithin(h *Hub, within api.Key) *follower {
	f := &follower{}
	f.cursor = h.SubscribeWithin(h.Seq(), func() { f.wakes++ }, within)
	return f
}

func TestAScopedCursorIsWokenByExactlyItsChanges(t *testing.T) {
	for _, within := range []scope{{"0", ""}, {"0", "1"}, {"", "1"}} {
		random := rand.New(rand.NewPCG(1, 2))
		h := NewHub(NewState(decode))
		f := followWithin(h, api.Key{Resource: "pods", Namespace: within.namespace, Name: within.name})
		var unread []uint64
		for step := range 500 {
			key := api.Key{Resource: "pods", Namespace: fmt.Sprint(random.IntN(3)), Name: fmt.Sprint(random.IntN(3))}
			change := set(key, "x")
			if _, exists := h.Get(key); exists && random.IntN(2) == 0 {
				change = del(key)
			}
			h.Publish(mustApply(t, h.Snapshot(), set(pod("other"), "x"), change))
			inNamespace := within.namespace == "" || within.namespace == key.Namespace
			if inNamespace && (within.name == "" || within.name == key.Name) {
				unread = append(unread, h.Seq())
			}
			if want := min(len(unread), 1); f.wakes != want {
				t.Fatalf("%v, step %d: %d wakes, want %d", within, step, f.wakes, want)
			}
			if len(unread) > 0 && f.cursor.Position() >= unread[0] {
				t.Fatalf("%v, step %d: the position has passed the unread change %d", within, step, unread[0])
			}
			if random.IntN(3) == 0 {
				f.next(t, 1000)
				unread = slices.DeleteFunc(unread, func(seq uint64) bool { return slices.Contains(f.seen, seq) })
				if len(unread) > 0 {
					t.Fatalf("%v, step %d: the changes %v were skipped", within, step, unread)
				}
				f.wakes = 0
			}
		}
		f.cursor.Close()
		if len(h.scoped) > 0 {
			t.Errorf("cursors are still parked: %v", h.scoped)
		}
	}
}

func TestAScopedCursorExpiresOnlyIfItMayHaveMissedAChange(t *testing.T) {
	quiet := api.Key{Resource: "pods", Namespace: "quiet", Name: "a"}
	h := NewHub(NewState(decode))
	compactOthers := func() {
		for range 2 * sparedChanges {
			h.Publish(mustApply(t, h.Snapshot(), set(pod("busy"), "x")))
		}
		h.Compact(h.Seq())
	}
	reader, slow := followWithin(h, quiet), followWithin(h, quiet)
	compactOthers()
	h.Publish(mustApply(t, h.Snapshot(), set(quiet, "x")))
	if n := reader.next(t, 10); n != 1 {
		t.Errorf("%d changes, want 1", n)
	}
	compactOthers()
	if n := reader.next(t, 10); n != 0 {
		t.Errorf("%d changes without a wake, want none", n)
	}
	if _, _, err := slow.cursor.Next(10); !errors.Is(err, ErrGone) {
		t.Errorf("after its unread change was compacted: %v, want ErrGone", err)
	}
	h.Publish(h.Snapshot().Raised())
	if _, _, err := reader.cursor.Next(10); reader.wakes != 2 || !errors.Is(err, ErrGone) {
		t.Errorf("after a restore: %d wakes and %v, want 2 and ErrGone", reader.wakes, err)
	}
}
