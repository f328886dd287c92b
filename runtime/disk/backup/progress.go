package backup

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
)

const reportInterval = 200 * time.Millisecond

// meter counts the bytes of a backup or restore, and reports them while they advance.
type meter struct {
	report   func(order.Position)
	throttle rate.Sometimes

	mu       sync.Mutex
	position order.Position
}

type meterKey struct{}

// withMeter returns a context for which [advanceMeter] calls report.
func withMeter(ctx context.Context, report func(order.Position)) context.Context {
	return context.WithValue(ctx, meterKey{}, &meter{report: report, throttle: rate.Sometimes{Interval: reportInterval}})
}

// setMeter starts a pass over the files.
func setMeter(ctx context.Context, p order.Position) {
	if m, ok := ctx.Value(meterKey{}).(*meter); ok {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.position = p
	}
}

// advanceMeter counts n more bytes.
func advanceMeter(ctx context.Context, n int) {
	if m, ok := ctx.Value(meterKey{}).(*meter); ok {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.position.Done = min(m.position.Done+int64(n), m.position.Total) // the total omits the listing and symbolic links
		m.throttle.Do(func() { m.report(m.position) })
	}
}
