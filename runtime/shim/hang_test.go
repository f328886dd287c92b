package shim

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestASlowRuncDoesNotCountAsHung(t *testing.T) {
	for name, c := range map[string]struct {
		busyFor, exitsAfter, wantWait time.Duration
	}{
		"idle":            {0, time.Hour, time.Minute},
		"slow":            {time.Hour, 9 * time.Minute, 9 * time.Minute},
		"slow, then idle": {3 * time.Minute, time.Hour, 3*time.Minute + minRuncIdle},
		"an endless loop": {time.Hour, time.Hour, 10 * time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			ended := make(chan exit, 1)
			defer time.AfterFunc(c.exitsAfter, func() { ended <- exit{} }).Stop()
			_, hung := awaitUnlessHung(ended, func() bool { return time.Since(began) <= c.busyFor })
			wantHung := c.wantWait < c.exitsAfter
			if waited := time.Since(began); hung != wantHung || waited != c.wantWait {
				t.Errorf("%s: got hung = %t after %s, want %t after %s", name, hung, waited, wantHung, c.wantWait)
			}
		})
	}
}
