package daemon

import (
	"testing"
	"time"
)

func TestOnlyAFloodWaits(t *testing.T) {
	var p pace
	now := time.Unix(1000, 0)
	for _, c := range []struct {
		mib  int
		want time.Duration
	}{{60, 0}, {160, 10 * time.Second}, {1, 0}} {
		now = now.Add(time.Hour)
		from := now
		for range c.mib * 16 {
			now = now.Add(p.after(64<<10, now))
		}
		if got := now.Sub(from).Round(100 * time.Millisecond); got != c.want {
			t.Errorf("%d MiB at once wait for %s", c.mib, got)
		}
	}
}
