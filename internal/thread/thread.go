// Package thread runs functions that permanently change their OS thread, for example by
// entering a namespace.
package thread

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// Apart runs f on an operating system thread that ends with it.
func Apart(f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() {
			// The process's first thread never ends, and /proc/<pid>/ns shows
			// its namespaces: leave it alone. Held here, it is not taken again.
			done <- Apart(f)
			runtime.UnlockOSThread()
			return
		}
		done <- f() // not unlocked: the thread dies with this goroutine
	}()
	return <-done
}
