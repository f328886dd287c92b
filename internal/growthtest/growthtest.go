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
	if bytesRatio := FlatCount(t, usual, costAt); bytesRatio > maxRatio {
		t.Errorf("the allocated bytes grow %.2f times, want at most %.1f", bytesRatio, maxRatio)
	}
}

// FlatCount is [Flat] for an operation whose result grows with the size. It limits only the number of allocations.
func FlatCount(t testing.TB, usual int, costAt func(size int) Cost) (bytesRatio float64) {
	t.Helper()
	small, large := costAt(usual), costAt(factor*usual)
	countRatio := float64(large.Allocations) / float64(max(small.Allocations, 1))
	bytesRatio = float64(large.Bytes) / float64(max(small.Bytes, 1))
	t.Logf("size %d: %+v; size %d: %+v; ratios %.2f and %.2f", usual, small, factor*usual, large, countRatio, bytesRatio)
	if countRatio > maxRatio {
		t.Errorf("the number of allocations grows %.2f times, want at most %.1f", countRatio, maxRatio)
	}
	return bytesRatio
}
