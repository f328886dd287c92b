// Package backoff computes exponential retry delays. It adds no jitter, so actors that use it stay deterministic.
package backoff

import "time"

// maxDoublings prevents an overflow for initial delays of up to two hours.
const maxDoublings = 20

// Delay returns the delay after a number of consecutive failures. It is initial for at most one failure, and
// then doubles up to limit.
func Delay(failures int, initial, limit time.Duration) time.Duration {
	doublings := min(max(failures-1, 0), maxDoublings)
	return min(initial<<doublings, limit)
}

// Next returns twice the previous delay, but at least initial and at most limit. Pass zero for the first delay.
func Next(previous, initial, limit time.Duration) time.Duration {
	return min(max(2*previous, initial), limit)
}
