package local

import (
	"testing"
	"time"
)

func TestHowFarTheHeapMayGrow(t *testing.T) {
	for _, c := range []struct {
		mib   uint64
		since time.Duration
		want  int
	}{{0, 0, 400}, {15, time.Minute, 100}, {15, time.Second, 400}, {48, time.Second, 200}, {2000, time.Second, 40}, {2000, time.Minute, 40}} {
		if got := growth(c.mib<<20, c.since); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}
