package ctrd

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

func TestTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all turns
		begun, first := time.Now(), all.take(t.Context(), forSandbox)
		for range runtime.NumCPU() {
			all.take(t.Context(), forSandbox) // and hangs
		}
		ended, end := context.WithCancel(t.Context())
		end()
		all.take(ended, forContainer)() // it neither waits nor frees a turn
		came := make(chan int)
		for _, what := range []int{forSandbox, forContainer} {
			go func() {
				all.take(t.Context(), what)
				came <- what
			}()
			synctest.Wait()
		}
		first()
		if what := <-came; what != forContainer || time.Since(begun) != 0 {
			t.Errorf("%d came first, after %s", what, time.Since(begun))
		}
		if <-came; time.Since(begun) != turnMost {
			t.Errorf("beside those that hang the next came after %s", time.Since(begun))
		}
	})
}

func TestRemovalsLetStartsGoFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all turns
		for start, want := range map[time.Duration]time.Duration{0: 0, lull + lull/2: 3 * lull, 2 * yieldMost: yieldMost} {
			begun := time.Now()
			if start > 0 {
				time.AfterFunc(start, all.take(t.Context(), forContainer))
			}
			if all.yield(t.Context()); time.Since(begun) != want {
				t.Errorf("beside a start of %s it waited for %s", start, time.Since(begun))
			}
			time.Sleep(turnMost)
		}
	})
}
