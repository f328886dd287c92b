package mailbox

import "time"

// Pause returns the exponential backoff after n consecutive failures. It starts at initial and doubles up to
// limit.
func Pause(n int, initial, limit time.Duration) time.Duration {
	return min(initial<<min(max(n-1, 0), 20), limit)
}
