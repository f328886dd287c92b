package mailbox

import (
	"runtime"
	"sync"
	"testing"
)

func TestJobsOfACrewDoNotWaitForEachOther(t *testing.T) {
	c := NewCrew()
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
