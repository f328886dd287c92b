package backup

import (
	"context"
	"fmt"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
)

// executeWithinLimits is execute for a process that exits afterwards. It abandons an operation that exceeds its
// memory limit, or that ignores its cancellation, as Kopia's deletion of many packs does.
func executeWithinLimits(ctx context.Context, o order.Order, askAgent func(order.Report) error) (order.Report, error) {
	var memoryChecks, abandoned <-chan time.Time
	if o.MemoryLimit > 0 {
		debug.SetMemoryLimit(o.MemoryLimit / 4 * 3)
		memoryChecks = time.Tick(100 * time.Millisecond)
	}
	var report order.Report
	done := make(chan error, 1)
	go func() {
		var err error
		report, err = execute(ctx, o, askAgent)
		done <- err
	}()
	for canceled := ctx.Done(); ; {
		select {
		case err := <-done:
			return report, err
		case <-canceled:
			canceled = nil
			abandoned = time.After(2 * discardTimeout)
		case <-abandoned:
			return order.Report{}, ctx.Err()
		case <-memoryChecks:
			if memoryInUse() > o.MemoryLimit {
				return order.Report{}, fmt.Errorf("it needs more than the %d MiB of memory that the node can spare: free memory there, or back up to a new location", o.MemoryLimit>>20)
			}
		}
	}
}

func memoryInUse() int64 {
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64() - samples[1].Value.Uint64())
}
