package journal

import (
	"bytes"
	"errors"
	"runtime"
	"slices"
	"strings"
	"testing"
	"weak"

	"github.com/troupe-sh/troupe/api"
)

// Hub.Compact drops old changes from the watch history. It spares each resource's last few, up to sparedChanges (100)
// and sparedBytes (256 KiB), so that a watch of a quiet resource can resume. A Hub is a node's replica of the cluster
// state. mustApply (state_test.go) numbers changes from 1, and Compact takes the last number that it may drop.

// rewrites returns n changes of one pod to a value of size bytes.
func rewrites(n, size int) []Change {
	return slices.Repeat([]Change{set(pod("a"), strings.Repeat("x", size))}, n)
}

func TestCompactionKeepsNewChangesAndTheLastFew(t *testing.T) {
	for name, c := range map[string]struct {
		changes, size int
		upTo          uint64
		wantKept      int
	}{
		"all are old":      {1000, 1, 1000, sparedChanges},
		"some are old":     {1000, 1, 300, 700},
		"none is old":      {1000, 1, 0, 1000},
		"there are few":    {sparedChanges, 1, sparedChanges, sparedChanges},
		"few, but large":   {10, sparedBytes / 2, 10, 2},
		"one is too large": {10, sparedBytes + 1, 10, 0},
	} {
		t.Run(name, func(t *testing.T) {
			before := mustApply(t, NewState(decode), rewrites(c.changes, c.size)...)
			h := NewHub(before)
			h.Compact(c.upTo)
			if h.Snapshot().Checksum() != before.Checksum() {
				t.Error("the checksum changed")
			}
			restored, err := DecodeState(bytes.NewReader(encoded(t, h.Snapshot())), decode)
			if err != nil {
				t.Fatal(err)
			}
			oldest := uint64(c.changes - c.wantKept)
			for _, s := range []*State{h.Snapshot(), restored} {
				if kept, err := s.Since(oldest); err != nil || len(kept) != c.wantKept {
					t.Errorf("after %d: got %d changes and %v, want %d", oldest, len(kept), err, c.wantKept)
				}
				if _, err := s.Since(oldest - 1); oldest > 0 && !errors.Is(err, ErrGone) {
					t.Errorf("after %d: got %v, want %v", oldest-1, err, ErrGone)
				}
			}
		})
	}
}

// A cursor is a watch. follow (hub_test.go) opens one and counts its wakes, and next(t, 10) reads up to ten changes.
// The pod's deletion wakes both cursors, and the Node's change has also woken the second.
func TestCompactionDoesNotDisturbOpenCursors(t *testing.T) {
	h := NewHub(mustApply(t, NewState(decode), rewrites(10, sparedBytes+1)...))
	cursors := []*follower{follow(h, h.Seq(), "pods"), follow(h, h.Seq())} // of pods, and of all resources
	h.Publish(mustApply(t, h.Snapshot(), set(api.Key{Resource: "nodes", Name: "n"}, "1")))
	cursors[1].next(t, 10)
	h.Compact(h.Seq())
	h.Publish(mustApply(t, h.Snapshot(), del(pod("a"))))
	for i, f := range cursors {
		if n := f.next(t, 10); n != 1 || f.wakes != i+1 {
			t.Errorf("cursor %d: %d changes after %d wakes, want 1 after %d", i, n, f.wakes, i+1)
		}
	}
}

func TestCompactionFreesReplacedObjects(t *testing.T) {
	h := NewHub(mustApply(t, NewState(decode), set(pod("a"), "first")))
	record, _ := h.Get(pod("a"))
	dropped := weak.Make(record)
	h.Publish(mustApply(t, h.Snapshot(), rewrites(2*sparedChanges, 1)...))
	spared, _ := h.Get(pod("a"))
	if _, err := spared.Object(); err != nil {
		t.Fatal(err)
	}
	h.Publish(mustApply(t, h.Snapshot(), del(pod("a"))))
	h.Compact(h.Seq())
	runtime.GC()
	if dropped.Value() != nil {
		t.Error("a compacted version is still in memory")
	}
	if spared.object != nil {
		t.Error("a spared version is still decoded")
	}
	runtime.KeepAlive(h)
}
