//go:build integration && long

package churn_test

import "testing"

const (
	kib = 1 << 10
	mib = 1 << 20

	bytesPerQueuedEvent = 256
	journalDir          = "data/journal"
)

// unitTolerances are how much a quantity may grow and still be level. They do not depend on the number of pods. In a
// full run, a single variant that leaks one series, descriptor, object or file adds a thousand.
var unitTolerances = map[unit]int64{
	memoryBytes: 16 * mib, // Go returns free pages late
	series:      100,      // the first error of a kind can add a histogram
	descriptors: 8,
	objects:     0,
	diskBytes:   1 * mib,
	inodes:      8,
}

// tolerances override unitTolerances.
var tolerances = map[quantity]int64{
	liveHeap:                       3 * mib,
	goroutines:                     20,
	{memoryBytes, "troupe-keeper"}: 4 * mib,
	{objects, "processes"}:         2,        // the agent's periodic commands
	{diskBytes, journalDir}:        48 * mib, // a log segment, and snapshots of a busier time
	{diskBytes, "run/containerd"}:  4 * mib,  // its log is trimmed at this size
	{diskBytes, "data/containerd"}: 2 * mib,
	{inodes, "data/containerd"}:    400, // removed snapshots stay until its next garbage collection
	{inodes, "data/addresses"}:     253, // one file for each address of the subnet that was ever used
	{inodes, "data/history"}:       16,
	{inodes, "data/logs"}:          100,
}

// checkLevel compares the end with the last sample of the first half.
func checkLevel(t *testing.T, firstHalf []sample, end sample) {
	middle := firstHalf[len(firstHalf)-1]
	for _, q := range end.quantities() {
		if q == recentEvents {
			continue // it measures the machine's speed
		}
		most := limit(q, firstHalf, end)
		report, verdict := t.Logf, "level"
		if end[q] > most {
			report, verdict = t.Errorf, "GROWS"
		}
		report("%s: %-11s %-24s middle %10d, end %10d, limit %10d", verdict, q.unit, q.of, middle[q], end[q], most)
	}
}

// limit returns the largest value of q at the end that counts as level.
func limit(q quantity, firstHalf []sample, end sample) int64 {
	middle := firstHalf[len(firstHalf)-1]
	expected := middle[q]
	switch {
	case q.of == journalDir: // it shrinks at each compaction, so the middle may be a low point
		for _, s := range firstHalf {
			expected = max(expected, s[q])
		}
	case q == liveHeap:
		expected += max(end[recentEvents]-middle[recentEvents], 0) * bytesPerQueuedEvent
	}
	if tolerance, ok := tolerances[q]; ok {
		return expected + tolerance
	}
	return expected + unitTolerances[q.unit]
}
