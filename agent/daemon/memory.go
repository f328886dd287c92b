package daemon

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/troupe-sh/troupe/agent/lifecycle"
)

func memoryService() lifecycle.Service {
	return lifecycle.Service{Name: "memory", Purpose: "paces garbage collection and returns unused memory", Run: lifecycle.Loop(releaseMemory)}
}

const (
	// startupGrace is the time after which the memory used during startup is released.
	startupGrace = 3 * time.Second
	// releaseInterval is longer than two passes of the object cache, so a quiet interval leaves nothing to evict.
	releaseInterval = 30 * time.Second
	// idleIntervals is the number of intervals between releases while there is no burst.
	idleIntervals = 10
	// busyBytes is the least that a burst allocates. An agent that allocates this much in one
	// interval keeps its memory. The periodic checks of idle pods stay below it.
	busyBytes = 64 << 20
	// A burst is over when allocation falls to 1/burstRatio of its peak.
	burstRatio = 3
)

// releaseMemory returns the unused heap to the kernel after startup, after each burst of work, and periodically
// while the agent is not busy. Go itself keeps most of the heap that a burst needed.
func releaseMemory(ctx context.Context) {
	if !lifecycle.Sleep(ctx, startupGrace) {
		return
	}
	debug.FreeOSMemory()
	pace(ctx)
	var recent activity
	for before := allocatedBytes(); lifecycle.Sleep(ctx, releaseInterval); {
		now := allocatedBytes()
		if recent.record(now - before) {
			debug.FreeOSMemory()
		}
		before = now
	}
}

func allocatedBytes() uint64 {
	allocated := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(allocated)
	return allocated[0].Value.Uint64()
}

// activity is what the agent has allocated since it last released memory.
type activity struct {
	intervals   int
	total, peak uint64 // bytes in all intervals, and in the busiest
}

// record adds an interval's allocated bytes, and reports whether to release memory now.
func (a *activity) record(allocated uint64) bool {
	*a = activity{a.intervals + 1, a.total + allocated, max(a.peak, allocated)}
	burstEnded := a.total >= busyBytes && allocated <= a.peak/burstRatio
	if allocated >= busyBytes || !burstEnded && a.intervals < idleIntervals {
		return false
	}
	*a = activity{}
	return true
}

// By default Go lets a heap grow to twice its live size: a small heap is then collected
// constantly under load, and a large one wastes gigabytes.
const (
	headroom       = 96 << 20
	leastPercent   = 40
	idlePercent    = 50
	defaultPercent = 100
	busyPercent    = 400
	// The percentage changes gradually. Objects that outlive a short burst, such as those of new
	// pods, would otherwise be scattered over a large heap, which then cannot be released.
	percentStep = 50
	// The time from one collection to the next tells a busy agent from an idle one.
	busyWithin = 2 * time.Second
	idleBeyond = 15 * time.Second
)

// pace sets after each collection when the next one is due, unless GOGC does.
func pace(ctx context.Context) {
	if os.Getenv("GOGC") != "" || ctx.Err() != nil {
		return
	}
	runtime.AddCleanup(new(*int), func(last time.Time) {
		now := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/gogc:percent"}}
		metrics.Read(now)
		debug.SetGCPercent(growth(now[0].Value.Uint64(), int(now[1].Value.Uint64()), time.Since(last)))
		pace(ctx)
	}, time.Now())
}

// growth returns by how many percent the heap may grow, given the percentage of the last cycle and its duration.
func growth(live uint64, previous int, since time.Duration) int {
	most := max(previous-percentStep, defaultPercent)
	if since < busyWithin {
		most = min(max(previous, defaultPercent)+percentStep, busyPercent)
	} else if since > idleBeyond {
		most = idlePercent
	}
	return min(max(int(100*headroom/max(live, 1)), leastPercent), most)
}
