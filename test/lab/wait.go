package lab

import "time"

// Bounds of the pause between two checks of a condition.
const (
	minPause = 20 * time.Millisecond
	maxPause = time.Second
)

// Eventually returns once check returns nil, and fails the test if that takes longer
// than timeout. Polling competes for CPU with what it waits for, so the pause grows
// with the cost of check and with the time waited.
func Eventually(t TB, timeout time.Duration, what string, check func() error) {
	t.Helper()
	poll(t, timeout, what, check, func(cost, waited time.Duration) time.Duration { return max(4*cost, waited/8) })
}

// Promptly is [Eventually] for a wait whose duration is measured: the pause does not
// grow with the time waited.
func Promptly(t TB, timeout time.Duration, what string, check func() error) {
	t.Helper()
	poll(t, timeout, what, check, func(cost, _ time.Duration) time.Duration { return 2 * cost })
}

func poll(t TB, timeout time.Duration, what string, check func() error, pause func(cost, waited time.Duration) time.Duration) {
	t.Helper()
	for start := time.Now(); ; {
		before := time.Now()
		err := check()
		if err == nil {
			return
		}
		if time.Since(start) > timeout {
			t.Fatalf("%s: not within %s: %v", what, timeout, err)
		}
		time.Sleep(min(max(minPause, pause(time.Since(before), time.Since(start))), maxPause))
	}
}

// Never fails the test if check returns an error at any time during d.
func Never(t TB, d time.Duration, what string, check func() error) {
	t.Helper()
	for deadline := time.Now().Add(d); time.Now().Before(deadline); time.Sleep(minPause) {
		if err := check(); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
}
