package listener

import (
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Socket is a TCP or unix listener.
type Socket interface {
	net.Listener
	SetDeadline(time.Time) error
}

// Borrow returns a listener whose Close interrupts Accept but leaves the socket open, so that a server can
// restart without refusing connections: they queue until the socket is borrowed again. A socket can have
// one borrower at a time.
func Borrow(s Socket) net.Listener {
	_ = s.SetDeadline(time.Time{}) // undoes the previous Close; if the socket is closed, Accept reports it
	return &borrowed{Socket: s}
}

type borrowed struct {
	Socket
	once   sync.Once
	closed atomic.Bool
}

// Accept implements [net.Listener].
func (b *borrowed) Accept() (net.Conn, error) {
	c, err := b.Socket.Accept()
	if err != nil && b.closed.Load() {
		return nil, net.ErrClosed
	}
	return c, err
}

// Close implements [net.Listener].
func (b *borrowed) Close() error {
	b.once.Do(func() {
		b.closed.Store(true)
		// A deadline in the past interrupts Accept.
		_ = b.SetDeadline(time.Unix(1, 0)) // it fails only if the socket is closed
	})
	return nil
}
