// Package gcpolicy decides how Go's garbage collector runs in the agent and in its private containerd.
// A heap may grow by half between collections. A busy agent's heap may double, which saves CPU time, and the agent
// returns that memory to the kernel once it is quiet again. GOGC in the agent's environment replaces the policy.
package gcpolicy

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// The values of GOGC.
const (
	quietPercent = 50
	busyPercent  = 100 // Go's default, with which the agent starts
)

func overridden() bool { return os.Getenv("GOGC") != "" }

// DaemonEnvironment returns this process's environment with the policy for a Go daemon that cannot call [Run].
func DaemonEnvironment() []string {
	if overridden() {
		return os.Environ()
	}
	return append(os.Environ(), fmt.Sprint("GOGC=", quietPercent))
}

// Run applies the policy to this process until ctx is done. It returns immediately if GOGC is set.
func Run(ctx context.Context) {
	if overridden() {
		return
	}
	defer debug.SetGCPercent(busyPercent)
	ticker := time.NewTicker(sampleInterval)
	defer ticker.Stop()
	var recent activity
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		switch recent.observe(readHeap()) {
		case becameBusy:
			debug.SetGCPercent(busyPercent)
		case becameQuiet:
			runtime.GC() // a sync.Pool keeps its buffers through one collection
			debug.SetGCPercent(quietPercent)
			debug.FreeOSMemory()
		}
	}
}

func readHeap() heapSample {
	samples := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(samples)
	return heapSample{allocated: samples[0].Value.Uint64(), live: samples[1].Value.Uint64()}
}
