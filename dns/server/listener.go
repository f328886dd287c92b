package server

import (
	"net"
	"net/netip"
	"sync"

	"github.com/troupe-sh/troupe/internal/usage"
)

// fairListener closes the connections that exceed their client's share of limit.
type fairListener struct {
	net.Listener
	limit int
	open  usage.Ledger[netip.Addr, int]
}

// Accept implements [net.Listener].
func (l *fairListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		client, _ := clientAddress(conn.RemoteAddr())
		if l.open.TryAcquire(client, 1, usage.Limit[int]{Pool: l.limit}) {
			return &countedConn{conn, sync.OnceFunc(func() { l.open.Release(client, 1) })}, nil
		}
		_ = conn.Close()
	}
}

type countedConn struct {
	net.Conn
	release func()
}

// Close implements [net.Conn].
func (c *countedConn) Close() error {
	c.release()
	return c.Conn.Close()
}
