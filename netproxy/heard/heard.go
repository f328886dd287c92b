// Package heard receives the kernel's netlink notifications about the host's network.
package heard

import (
	"errors"
	"os"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Follow calls changed when conn receives a notification for which relevant is true, and when
// notifications were lost. It runs a goroutine until stop is called, which also closes conn.
func Follow(conn *netlink.Conn, relevant func(netlink.Message) bool, changed func()) (stop func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			all, err := conn.Receive()
			if errors.Is(err, os.ErrClosed) || errors.Is(err, unix.EBADF) {
				return
			}
			if err != nil || slices.ContainsFunc(all, relevant) { // an error means that the receive buffer overflowed
				changed()
			}
		}
	}()
	return func() {
		_ = conn.Close() // a netlink socket has no unsent data to lose
		<-done
	}
}
