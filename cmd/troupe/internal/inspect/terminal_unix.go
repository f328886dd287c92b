//go:build unix

package inspect

import (
	"os"
	"os/signal"
	"syscall"
)

// prepareScreen makes a terminal ready for a full-screen page. Until restore is called, resized
// receives a signal for each change of the window size.
func prepareScreen(_ *os.File, resized chan<- os.Signal) (restore func(), err error) {
	signal.Notify(resized, syscall.SIGWINCH)
	return func() { signal.Stop(resized) }, nil
}
