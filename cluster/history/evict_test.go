package history_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/history"
)

// At its size limit, the history evicts the oldest changes of the largest namespace, so that one tenant cannot erase
// the others' records. Queries report the evicted period as a gap.
//
// The history is a server's on-disk record of changes to objects. In the fixture (history_test.go), w.apply(set(o,
// false, author)) stores o one second after the previous change, w.store.Take writes new changes to disk, and w.open
// restarts the store. w.states has the true ConfigMap values after each change, and w.past returns the history's
// version of them.

var (
	quiet = history.Select{Resource: "configmaps", Namespace: "default"}
	noisy = history.Select{Resource: "configmaps", Namespace: "noisy"}
)

// flood writes 20 KiB to the namespace noisy in each round, and a small change to default in every third. It returns
// the number of small changes.
func (w *world) flood(r *rand.Rand, rounds int) (small int) {
	for i := range rounds {
		noise := make([]byte, 20<<10)
		for j := range noise {
			noise[j] = byte('a' + r.IntN(26))
		}
		large := configMap("noise", string(noise))
		large.SetNamespace(noisy.Namespace)
		w.apply(set(large, false, &command.Author{User: "noise"}))
		if i%3 == 0 {
			name := fmt.Sprint("c", r.IntN(5))
			w.apply(set(configMap(name, fmt.Sprint(w.now.Unix()+1)), false, &command.Author{User: name}))
			small++
		}
		if i%2 == 1 { // so that some blocks have both namespaces
			w.store.Take()
		}
	}
	return small
}

// newSmallWorld limits the history to 1 MiB.
func newSmallWorld(t *testing.T) *world {
	w := newWorld(t)
	w.o.Limits.Bytes = 1 << 20
	w.open()
	return w
}

func TestAFloodEvictsOnlyItsOwnNamespace(t *testing.T) {
	w, r := newSmallWorld(t), rand.New(rand.NewPCG(1, 1))
	quietChanges := 0
	for range 3 { // each part exceeds the limit several times
		quietChanges += w.flood(r, 240)
		if err := w.store.Close(); err != nil {
			t.Fatal(err)
		}
		w.open()
	}
	// Evictions leave small files, which must be merged instead of accumulating. 30 is a loose bound.
	if size, count := w.store.Size(), len(files(t, w.o.Dir)); size > w.o.Limits.Bytes || count > 30 {
		t.Errorf("%d bytes in %d files, want at most 1 MiB in 30 files", size, count)
	}
	l := w.list(history.Query{Select: quiet})
	if len(l.Changes) != quietChanges || len(l.Gaps) > 0 || !l.Complete {
		t.Fatalf("the quiet namespace has %d changes, want %d; unexpected gaps: %v", len(l.Changes), quietChanges, l.Gaps)
	}
	for _, c := range l.Changes {
		if c.Author.User != c.Key.Name || !strings.Contains(string(c.New.Value), fmt.Sprint(c.Time.Unix())) {
			t.Fatalf("version %d of %s has the author %v and the time %s", c.Version, c.Key, c.Author, c.Time)
		}
	}
	// Check a sample of the earlier states.
	for i := 0; i < len(w.states); i += 37 {
		m := w.states[i]
		got, gaps := w.past(m.at) // of all namespaces
		if noise, ok := got["noise"]; ok && noise != m.objects["noise"] || !ok && len(gaps) == 0 {
			t.Fatalf("at %s, the noisy object is wrong, or missing without a gap", m.at)
		}
		got["noise"] = m.objects["noise"]
		if diff := cmp.Diff(m.objects, got); diff != "" {
			t.Fatalf("at %s: %s", m.at, diff)
		}
	}
	l = w.list(history.Query{Select: noisy})
	if len(l.Changes) < 20 || len(l.Gaps) != 1 || !strings.Contains(l.Gaps[0].Reason, "largest namespace") || l.Complete {
		t.Fatalf("the noisy namespace has %d changes and the gaps %v, want at least 20 changes and one gap for the eviction", len(l.Changes), l.Gaps)
	}
	// The noisy changes are at most two seconds apart, so the gap must end that close to the oldest that is left.
	if oldest := l.Changes[len(l.Changes)-1].Time; oldest.Before(l.Gaps[0].Until) || oldest.Sub(l.Gaps[0].Until) > 2*time.Second {
		t.Errorf("the gap ends at %s, but the changes begin at %s", l.Gaps[0].Until, oldest)
	}
	if gaps := w.list(history.Query{Select: history.Select{Resource: "nodes"}}).Gaps; len(gaps) > 0 {
		t.Errorf("Nodes have the gaps %v, want none", gaps)
	}
}

// The query's filter starts a flood, so files are rewritten while the query reads them.
func TestAQuerySurvivesAnEviction(t *testing.T) {
	w, r := newSmallWorld(t), rand.New(rand.NewPCG(2, 2))
	quietChanges := w.flood(r, 120)
	flooded := false
	floodOnce := func(api.Key, time.Time) bool {
		if !flooded {
			flooded = true
			w.flood(r, 120)
		}
		return true
	}
	if l := w.list(history.Query{Select: quiet, Filter: floodOnce}); len(l.Changes) != quietChanges || len(l.Gaps) > 0 {
		t.Errorf("the quiet namespace has %d changes, want %d; unexpected gaps: %v", len(l.Changes), quietChanges, l.Gaps)
	}
}

func TestARestartDuringAFloodKeepsOtherNamespaces(t *testing.T) {
	w, r := newWorld(t), rand.New(rand.NewPCG(3, 3))
	w.o.Limits.Bytes = 4 << 20
	w.open()
	quietChanges := w.flood(r, 480)
	if err := w.store.Close(); err != nil {
		t.Fatal(err)
	}
	// A prune reads at most 32 files (maxEvictionSteps) to measure the namespaces' sizes.
	if count := len(files(t, w.o.Dir)); count < 40 {
		t.Fatalf("only %d files, want at least 40 so that one prune cannot measure them all", count)
	}
	w.open()
	quietChanges += w.flood(r, 30)
	if l := w.list(history.Query{Select: quiet}); len(l.Changes) != quietChanges || len(l.Gaps) > 0 {
		t.Errorf("the quiet namespace has %d changes, want %d; unexpected gaps: %v", len(l.Changes), quietChanges, l.Gaps)
	}
	if size := w.store.Size(); size > w.o.Limits.Bytes {
		t.Errorf("%d bytes still exceed the limit", size)
	}
}

// A merge writes two files into a temporary one, deletes the second, and renames the result. The test builds the files
// that a crash would leave at each stage.
func TestACrashDuringAMergeLosesNothing(t *testing.T) {
	for _, crash := range []string{"while writing", "before renaming"} {
		t.Run(crash, func(t *testing.T) {
			w := newSmallWorld(t)
			quietChanges := w.flood(rand.New(rand.NewPCG(4, 4)), 30)
			if err := w.store.Close(); err != nil {
				t.Fatal(err)
			}
			path := func(name string) string { return filepath.Join(w.o.Dir, name) }
			first, err1 := os.ReadFile(path("00000001.history"))
			second, err2 := os.ReadFile(path("00000002.history"))
			_, blocks, _ := bytes.Cut(second, []byte("\n"))
			merged, temporary := append(first, blocks...), path("00000001-00000002.tmp")
			var err error
			if crash == "while writing" {
				merged = merged[:len(first)/2]
			} else {
				err = os.Remove(path("00000002.history"))
			}
			if err := errors.Join(err1, err2, err, os.WriteFile(temporary, merged, 0o600)); err != nil {
				t.Fatal(err)
			}
			w.open()
			if l := w.list(history.Query{Select: quiet}); len(l.Changes) != quietChanges || len(l.Gaps) > 0 {
				t.Errorf("the quiet namespace has %d changes, want %d; unexpected gaps: %v", len(l.Changes), quietChanges, l.Gaps)
			}
			if _, err := os.Stat(temporary); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("the temporary file remains: %v", err)
			}
		})
	}
}

// The first changes are dated three hours ahead, and then the clock is corrected. The last flood evicts both periods,
// and the gap must cover the second although its dates are earlier.
func TestAnEvictionAcrossAClockStepIsReported(t *testing.T) {
	w, r := newSmallWorld(t), rand.New(rand.NewPCG(5, 5))
	w.now = w.now.Add(3 * time.Hour)
	w.flood(r, 12)
	w.now = w.now.Add(-3 * time.Hour)
	w.flood(r, 12)
	evicted := w.states[len(w.states)-1]
	w.flood(r, 240)
	got, gaps := w.past(evicted.at)
	if _, shown := got["noise"]; shown || len(gaps) != 1 {
		t.Errorf("the evicted object is shown: %t, with the gaps %v; want only a gap", shown, gaps)
	}
}
