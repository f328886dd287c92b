package sim

import (
	"flag"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

var (
	oneSeed   = flag.Uint64("seed", 0, "run the simulation's scenarios with this seed alone, and print the trace's end")
	allTrace  = flag.Bool("trace", false, "with -seed, print the whole trace")
	fromSeed  = flag.Uint64("from", 1, "the first of -seeds")
	manySeeds = flag.Uint64("seeds", 50, "run the simulation's scenarios with this number of seeds")
)

// Run runs scenario in a new world for each seed, and reports a failing seed with the
// command that replays it. Some seeds run twice: if the traces differ, an actor depends
// on something other than its messages and its Work.
//
// regressions are seeds that once failed. They run in addition to the selected range, unless -seed is set.
func Run(t *testing.T, scenario func(w *World), regressions ...uint64) {
	t.Helper()
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // worlds are small, and many
	first, last := *fromSeed, *fromSeed+*manySeeds-1
	if *oneSeed != 0 {
		first, last, regressions = *oneSeed, *oneSeed, nil
	}
	for _, seed := range regressions {
		if report := try(t.Name(), seed, scenario, false); report != "" {
			t.Error(report)
		}
	}
	var next, failed atomic.Uint64
	next.Store(first)
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for seed := next.Add(1) - 1; seed <= last && failed.Load() < failuresMax; seed = next.Add(1) - 1 {
				if report := try(t.Name(), seed, scenario, *oneSeed != 0 || seed%twiceEach == 0); report != "" {
					failed.Add(1)
					t.Error(report)
				}
			}
		})
	}
	workers.Wait()
}

const (
	failuresMax = 3
	twiceEach   = 16
)

// try runs one seed and returns a failure report, or "".
func try(name string, seed uint64, scenario func(*World), twice bool) (report string) {
	w, err := runSeed(seed, scenario)
	if err == nil && twice {
		again, _ := runSeed(seed, scenario)
		if w.Digest() != again.Digest() {
			err = fmt.Errorf("two runs differ: %d and %d steps, trace %x and %x", w.Steps(), again.Steps(), w.Digest(), again.Digest())
		}
	}
	if err == nil {
		return ""
	}
	return fmt.Sprintf("seed %d, %s after its beginning: %v\n\n    go test ./test/sim -run '^%s$' -seed %d\n\n%s",
		seed, w.now, err, name, seed, strings.Join(w.Recent(), ""))
}

func runSeed(seed uint64, scenario func(*World)) (w *World, err error) {
	w = New(seed)
	w.verbose = *allTrace && *oneSeed != 0
	defer func() {
		if r := recover(); r != nil && w.failure == nil {
			w.failure = fmt.Errorf("panic: %v\n%s", r, debug.Stack())
		}
		err = w.failure
	}()
	scenario(w)
	return w, nil
}
