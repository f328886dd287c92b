package ctrd

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

func TestStartLimiterPriorityAndTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all startLimiter
		begun, first := time.Now(), all.acquire(t.Context(), prioritySandbox)
		for range runtime.NumCPU() {
			all.acquire(t.Context(), prioritySandbox) // never released
		}
		ended, end := context.WithCancel(t.Context())
		end()
		all.acquire(ended, priorityContainer)() // neither waits nor frees a slot
		granted := make(chan int)
		for _, what := range []int{prioritySandbox, priorityContainer} {
			go func() {
				all.acquire(t.Context(), what)
				granted <- what
			}()
			synctest.Wait()
		}
		first()
		if what := <-granted; what != priorityContainer || time.Since(begun) != 0 {
			t.Errorf("%d came first, after %s", what, time.Since(begun))
		}
		if <-granted; time.Since(begun) != slotTimeout {
			t.Errorf("beside those that hang the next came after %s", time.Since(begun))
		}
	})
}

func TestRemovalsLetStartsGoFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all startLimiter
		for start, want := range map[time.Duration]time.Duration{0: 0, idleAfter + idleAfter/2: 3 * idleAfter, 2 * maxYield: maxYield} {
			begun := time.Now()
			if start > 0 {
				time.AfterFunc(start, all.acquire(t.Context(), priorityContainer))
			}
			if all.yield(t.Context()); time.Since(begun) != want {
				t.Errorf("beside a start of %s it waited for %s", start, time.Since(begun))
			}
			time.Sleep(slotTimeout)
		}
	})
}
