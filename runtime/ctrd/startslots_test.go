package ctrd

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

// There are NumCPU+1 slots for concurrent starts. A freed slot goes to a container before a sandbox that has waited
// longer, and a hung start loses its slot after slotTimeout.
func TestStartLimiterPriorityAndTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var limiter startLimiter
		begun, releaseFirst := time.Now(), limiter.acquire(t.Context(), prioritySandbox)
		for range runtime.NumCPU() {
			limiter.acquire(t.Context(), prioritySandbox) // never released
		}
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		limiter.acquire(canceled, priorityContainer)() // neither waits nor frees a slot
		granted := make(chan int)
		for _, priority := range []int{prioritySandbox, priorityContainer} {
			go func() {
				limiter.acquire(t.Context(), priority)
				granted <- priority
			}()
			synctest.Wait()
		}
		releaseFirst()
		if priority := <-granted; priority != priorityContainer || time.Since(begun) != 0 {
			t.Errorf("priority %d got the slot after %s, want the container immediately", priority, time.Since(begun))
		}
		if <-granted; time.Since(begun) != slotTimeout {
			t.Errorf("the sandbox got a slot after %s, want slotTimeout", time.Since(begun))
		}
	})
}

// A removal polls every idleAfter until no start has run for that long, but waits at most maxYield. The map gives the
// wait for each duration of a start. A start of 1.5 intervals has been over for a whole interval at 2.5, which the
// third poll sees.
func TestRemovalsLetStartsGoFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var limiter startLimiter
		for start, want := range map[time.Duration]time.Duration{0: 0, idleAfter + idleAfter/2: 3 * idleAfter, 2 * maxYield: maxYield} {
			begun := time.Now()
			if start > 0 {
				time.AfterFunc(start, limiter.acquire(t.Context(), priorityContainer))
			}
			if limiter.yield(t.Context()); time.Since(begun) != want {
				t.Errorf("during a start of %s, the removal waited %s, want %s", start, time.Since(begun), want)
			}
			time.Sleep(slotTimeout)
		}
	})
}
