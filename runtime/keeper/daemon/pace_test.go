package daemon

import (
	"testing"
	"time"
)

// After an idle time, a container can log paceBurst (60 MiB) without delay. The rest is read at rate, in MiB/s, where
// 0 means unlimited. For example, 160 MiB at 10 MiB/s take (160 - 60) / 10 seconds. The output arrives in reads of 64
// KiB, 16 per MiB.
func TestRateLimitAppliesOnlyAfterTheBurst(t *testing.T) {
	var p rateLimiter
	now := time.Unix(1000, 0)
	for _, c := range []struct {
		rate, mib int
		want      time.Duration
	}{{10, 60, 0}, {10, 160, 10 * time.Second}, {10, 1, 0}, {2, 60, 0}, {2, 160, 50 * time.Second}, {0, 160, 0}} {
		p.rate = int64(c.rate) << 20
		now = now.Add(time.Hour)
		from := now
		for range c.mib * 16 {
			now = now.Add(p.delayAfter(64<<10, now))
		}
		if got := now.Sub(from).Round(100 * time.Millisecond); got != c.want {
			t.Errorf("%d MiB at %d MiB/s are delayed by %s, want %s", c.mib, c.rate, got, c.want)
		}
	}
}
