// Package heard receives the kernel's netlink notifications about the host's network.
package heard

import (
	"errors"
	"os"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Follow calls changed when the kernel says on conn what concerns somebody, and
// when some of it was lost. It starts a goroutine, which stop ends; conn is closed
// then.
func Follow(conn *netlink.Conn, concerns func(netlink.Message) bool, changed func()) (stop func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			all, err := conn.Receive()
			if errors.Is(err, os.ErrClosed) || errors.Is(err, unix.EBADF) {
				return
			}
			if err != nil || slices.ContainsFunc(all, concerns) { // after an error: too much came at once
				changed()
			}
		}
	}()
	return func() {
		_ = conn.Close() // a netlink socket has nothing to say when it closes
		<-done
	}
}
