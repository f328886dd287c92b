// Package growthtest checks that an operation's allocations do not grow with the size of the cluster.
// It reads the counters of the whole process, so its tests must not call t.Parallel.
package growthtest

import (
	"math"
	"runtime"
	"testing"
)

const (
	factor   = 10
	maxRatio = 1.5
	runs     = 10
)

// Cost is what one operation allocates.
type Cost struct{ Allocations, Bytes uint64 }

// Measure calls prepare and then operation several times, and returns the lowest cost of operation. Other
// goroutines and emptied pools can only add to a run's cost.
func Measure(prepare, operation func()) Cost {
	lowest := Cost{math.MaxUint64, math.MaxUint64}
	var before, after runtime.MemStats
	for range runs {
		prepare()
		runtime.ReadMemStats(&before)
		operation()
		runtime.ReadMemStats(&after)
		lowest.Allocations = min(lowest.Allocations, after.Mallocs-before.Mallocs)
		lowest.Bytes = min(lowest.Bytes, after.TotalAlloc-before.TotalAlloc)
	}
	return lowest
}

// Flat fails the test if ten times the usual size needs more than 1.5 times the allocations or bytes.
func Flat(t testing.TB, usual int, costAt func(size int) Cost) {
	t.Helper()
	small, large := compareCounts(t, usual, costAt)
	if bytesRatio := ratio(small.Bytes, large.Bytes); bytesRatio > maxRatio {
		t.Errorf("the allocated bytes grow %.2f times, want at most %.1f", bytesRatio, maxRatio)
	}
}

// Linear is [Flat] for an operation whose result lists every item. Each added item may cost bytesPerItem.
func Linear(t testing.TB, usual, bytesPerItem int, costAt func(size int) Cost) {
	t.Helper()
	small, large := compareCounts(t, usual, costAt)
	addedItems := (factor - 1) * usual
	if got := (int(large.Bytes) - int(small.Bytes)) / addedItems; got > bytesPerItem {
		t.Errorf("each added item allocates %d bytes, want at most %d", got, bytesPerItem)
	}
}

// compareCounts measures both sizes, and limits the growth of the number of allocations.
func compareCounts(t testing.TB, usual int, costAt func(size int) Cost) (small, large Cost) {
	t.Helper()
	small, large = costAt(usual), costAt(factor*usual)
	countRatio, bytesRatio := ratio(small.Allocations, large.Allocations), ratio(small.Bytes, large.Bytes)
	t.Logf("size %d: %+v; size %d: %+v; ratios %.2f and %.2f", usual, small, factor*usual, large, countRatio, bytesRatio)
	if countRatio > maxRatio {
		t.Errorf("the number of allocations grows %.2f times, want at most %.1f", countRatio, maxRatio)
	}
	return small, large
}

func ratio(small, large uint64) float64 { return float64(large) / float64(max(small, 1)) }
