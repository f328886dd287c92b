// Package thread runs functions that permanently change their OS thread, for example by
// entering a namespace.
package thread

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// Apart runs f on a dedicated OS thread, which exits when f returns.
func Apart(f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() {
			// The main thread never exits, and /proc/<pid>/ns shows its namespaces, so f must not run on it. While it is
			// locked here, the recursive call gets another thread.
			done <- Apart(f)
			runtime.UnlockOSThread()
			return
		}
		done <- f() // not unlocked: the thread dies with this goroutine
	}()
	return <-done
}
