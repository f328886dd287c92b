package backoff

import (
	"math"
	"testing"
	"time"
)

// The initial delay of 100 applies up to the first failure, and the limit is 1000.
func TestDelayDoublesUpToLimit(t *testing.T) {
	for failures, want := range map[int]time.Duration{-1: 100, 0: 100, 1: 100, 2: 200, 3: 400, 5: 1000, math.MaxInt: 1000} {
		if got := Delay(failures, 100, 1000); got != want {
			t.Errorf("after %d failures: got %v, want %v", failures, got, want)
		}
	}
}

func TestNextAgreesWithDelay(t *testing.T) {
	for _, limit := range []time.Duration{time.Millisecond, time.Second, time.Hour} {
		var got time.Duration
		for failures := 1; failures < 100; failures++ {
			got = Next(got, time.Second, limit)
			if want := Delay(failures, time.Second, limit); got != want {
				t.Fatalf("after %d failures with limit %v: got %v, want %v", failures, limit, got, want)
			}
		}
	}
}
