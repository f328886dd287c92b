// Package must ends a test when a step fails, or when a condition does not come true in time.
package must

import (
	"errors"
	"time"
)

// Bounds of the pause between two checks of a condition.
const (
	minPause = 2 * time.Millisecond
	maxPause = 20 * time.Millisecond
)

// TB is the part of [testing.TB] that this package needs.
type TB interface {
	Helper()
	Fatalf(format string, args ...any)
}

// Succeed ends the test unless every error is nil.
func Succeed(t TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatalf("%v", err)
	}
}

// Get returns the value of a call, or ends the test with its error. The test comes last, because Go allows no other
// argument beside a call with two results:
//
//	data := must.Get(os.ReadFile(path))(t)
func Get[T any](value T, err error) func(TB) T {
	return func(t TB) T {
		t.Helper()
		Succeed(t, err)
		return value
	}
}

// Eventually polls condition until it holds, and ends the test after timeout. The timeout only catches hangs, so it
// should be generous.
func Eventually(t TB, timeout time.Duration, what string, condition func() bool) {
	t.Helper()
	if !poll(timeout, condition) {
		t.Fatalf("%s: not within %s", what, timeout)
	}
}

// EventuallySucceed is [Eventually] for a check that explains what is missing. A failure shows its last error.
func EventuallySucceed(t TB, timeout time.Duration, what string, check func() error) {
	t.Helper()
	var err error
	succeeds := func() bool {
		err = check()
		return err == nil
	}
	if !poll(timeout, succeeds) {
		t.Fatalf("%s: not within %s: %v", what, timeout, err)
	}
}

// poll reports whether condition came true in time. The pause grows during a long wait, which leaves the CPU to the
// code under test.
func poll(timeout time.Duration, condition func() bool) bool {
	for start := time.Now(); !condition(); {
		waited := time.Since(start)
		if waited > timeout {
			return false
		}
		time.Sleep(min(max(minPause, waited/100), maxPause))
	}
	return true
}
