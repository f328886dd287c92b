package supervise

import "time"

// retryError is the panic of RetryAfter.
type retryError struct {
	error
	delay time.Duration
}

// RetryAfter fails the calling actor for a cause outside the process, such as a port that is in
// use. The actor is Failed until its supervisor restarts it after delay. This does not count
// against the restart limit, and is not logged. RetryAfter does not return.
func RetryAfter(delay time.Duration, cause error) { panic(retryError{cause, delay}) }
