package listener

import (
	"net"
	"net/netip"
	"sync"
)

// One address may use 1/perAddressDivisor of the connection limit,
// so a single client cannot lock out the other servers.
const perAddressDivisor = 8

// limitListener limits concurrent connections, in total and per address. It closes excess connections
// immediately.
type limitListener struct {
	net.Listener
	limit int

	mu         sync.Mutex
	total      int
	perAddress map[netip.Addr]int
}

func newLimitListener(l net.Listener, n int) *limitListener {
	return &limitListener{Listener: l, limit: n, perAddress: map[netip.Addr]int{}}
}

// Accept implements [net.Listener].
func (l *limitListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		from := c.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
		if from.Is6() { // one client can have a whole /64
			from = netip.PrefixFrom(from.WithZone(""), 64).Masked().Addr()
		}
		if l.acquire(from) {
			return &countedConn{Conn: c, done: sync.OnceFunc(func() { l.release(from) })}, nil
		}
		c.Close()
	}
}

func (l *limitListener) acquire(from netip.Addr) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total >= l.limit || l.perAddress[from] >= max(1, l.limit/perAddressDivisor) {
		return false
	}
	l.total++
	l.perAddress[from]++
	return true
}

func (l *limitListener) release(from netip.Addr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total--
	l.perAddress[from]--
	if l.perAddress[from] == 0 {
		delete(l.perAddress, from)
	}
}

// countedConn counts towards the limits until it is closed.
type countedConn struct {
	net.Conn
	done func()
}

// Close implements [net.Conn].
func (c *countedConn) Close() error {
	defer c.done()
	return c.Conn.Close()
}
