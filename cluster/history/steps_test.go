package history_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/history"
)

// The history is a server's on-disk record of changes to objects. In the fixture (history_test.go), w.apply(set(o,
// false, nil)) stores o, dated by the clock w.now, and appends the true ConfigMap values to w.states. w.past returns
// the history's version of them, and the gaps in its record. w.store.Take writes new changes to disk, and w.close and
// w.open restart the store.

const day = 24 * time.Hour

// The clock is wrong twice and is corrected each time, amid random restarts. A query for a correctly dated moment must
// return that moment's objects.
func TestThePastIsCorrectAfterAWrongClock(t *testing.T) {
	for seed := range uint64(24) {
		w, r := newWorld(t), rand.New(rand.NewPCG(seed, 0))
		wrong := []time.Duration{400 * day, 3 * time.Hour, -400 * day}[seed%3]
		offsets := []time.Duration{0, wrong, 0, 2 * wrong, 0}
		if seed%2 == 0 && wrong > 0 {
			offsets = offsets[1:] // the cluster is created with the wrong clock
		}
		var correct []moment
		for _, offset := range offsets {
			w.now = w.now.Add(offset)
			for range 8 {
				w.apply(set(configMap(fmt.Sprint("c", r.IntN(6)), fmt.Sprint(r.Int())), false, nil))
				if offset == 0 {
					correct = append(correct, w.states[len(w.states)-1])
				}
				switch r.IntN(3 + int(seed)) {
				case 0:
					w.close()
					w.open()
				case 1:
					w.store.Take()
				}
			}
			w.now = w.now.Add(-offset)
		}
		for _, m := range correct {
			if got, gaps := w.past(m.at); !maps.Equal(got, m.objects) || len(gaps) > 0 {
				t.Fatalf("seed %d, at %s: %v with gaps %v, want %v", seed, m.at, got, gaps, m.objects)
			}
		}
		if l := w.list(history.Query{Since: correct[0].at, Until: w.now}); len(l.Changes) != len(correct) || len(l.Gaps) > 0 {
			t.Fatalf("seed %d: %d changes with gaps %v, want %d", seed, len(l.Changes), l.Gaps, len(correct))
		}
	}
}

// A file's age counts only the time for which the agent has run. A boot with the clock 40 days ahead therefore deletes
// nothing, despite a retention period of 7 days. Each boot writes one file.
func TestRetentionIgnoresABootWithTheClockAhead(t *testing.T) {
	w := newWorld(t)
	w.now = w.now.Add(-40 * day)
	boot := func() {
		w.open()
		w.apply(set(configMap("a", w.now.String()), false, nil))
		w.close()
	}
	setModTime := func(at time.Time, paths ...string) {
		for _, path := range paths {
			if err := os.Chtimes(path, at, at); err != nil {
				t.Fatal(err)
			}
		}
	}
	boot()
	boot()
	setModTime(w.now, append(files(t, w.o.Dir), w.o.Dir)...)
	w.now = w.now.Add(40 * day)
	boot()
	boot()
	w.expectChanges(4)

	setModTime(w.now.Add(-8*day), files(t, w.o.Dir)[:2]...) // the agent has run since
	boot()
	if left := files(t, w.o.Dir); len(left) != 3 {
		t.Errorf("after two of five files have expired: %q, want three files", left)
	}
}
