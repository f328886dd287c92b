package shim

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"
)

// Every pod has a shim. The first collection costs more memory than it frees, so it is postponed, and an idle shim
// never has one. A shim that keeps allocating then collects often. GOGC falls from firstGCPercent (75) to
// laterGCPercent (25).
func TestGarbageIsCollectedOftenAfterTheFirstTime(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	runtime.GC() // so that none is due
	limitMemory()
	if got := gcPercent(); got != firstGCPercent {
		t.Errorf("before the first collection GOGC is %d, want %d", got, firstGCPercent)
	}
	for deadline := time.Now().Add(time.Minute); gcPercent() != laterGCPercent; runtime.GC() {
		if time.Now().After(deadline) {
			t.Fatalf("after collections GOGC is %d, want %d", gcPercent(), laterGCPercent)
		}
	}
}

func gcPercent() uint64 {
	percent := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(percent)
	return percent[0].Value.Uint64()
}
