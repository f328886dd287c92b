package workerpool

import (
	"runtime"
	"sync"
	"testing"
)

// A Pool, which backs mailbox.Crew, has no upper limit, and keeps maxIdle goroutines for reuse. Each job here waits
// until all have begun, so the test hangs if the pool queues any.
func TestJobsDoNotWaitForEachOther(t *testing.T) {
	c := New(t.Context().Done())
	for range 3 { // later rounds reuse idle goroutines
		var begun, done sync.WaitGroup
		begun.Add(3 * maxIdle)
		done.Add(3 * maxIdle)
		for range 3 * maxIdle {
			c.Schedule(func() {
				begun.Done()
				begun.Wait()
				done.Done()
			})
		}
		done.Wait()
		for c.idle.Load() != maxIdle { // the others exit
			runtime.Gosched()
		}
	}
}
