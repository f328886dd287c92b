package local

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// Go lets a heap grow to twice what is in it: a small one is collected all the time under
// load, and a large one wastes gigabytes.
const (
	headroom     = 96 << 20
	leastPercent = 40
	busyWithin   = 2 * time.Second // from one collection to the next
)

// pace sets after each collection when the next one is due, unless GOGC does.
func pace(ctx context.Context) {
	if os.Getenv("GOGC") != "" || ctx.Err() != nil {
		return
	}
	runtime.AddCleanup(new(*int), func(last time.Time) {
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(live)
		debug.SetGCPercent(growth(live[0].Value.Uint64(), time.Since(last)))
		pace(ctx)
	}, time.Now())
}

// growth is by how many percent the heap may grow.
func growth(live uint64, since time.Duration) int {
	most := 100
	if since < busyWithin {
		most = 400
	}
	return min(max(int(100*headroom/max(live, 1)), leastPercent), most)
}
