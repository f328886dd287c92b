package shim

import (
	"runtime"
	"runtime/debug"
)

// Go starts the first collection before the heap reaches 4 MiB × percent / 100.
const (
	firstGCPercent = 75
	laterGCPercent = 25
)

// limitMemory tunes the garbage collector for a small footprint, because every pod has its own shim.
//
// Starting a container allocates less than 1 MiB, and a collection frees less of that than it
// needs for its own bookkeeping. So the first collection is postponed, and the shim of an idle
// pod never has one, because the agent does not poll it. A shim that keeps allocating, as for
// repeated execs, then collects often.
func limitMemory() {
	debug.SetGCPercent(firstGCPercent)
	// The cleanup of this unreachable object runs after the first collection.
	runtime.AddCleanup(new(*int), func(percent int) { debug.SetGCPercent(percent) }, laterGCPercent)
}
