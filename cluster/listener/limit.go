package listener

import (
	"net"
	"net/netip"
	"sync"
)

// share is how much of a limit one address may take, so that a client who opens
// connections without end keeps no server from the others.
const share = 8

// limited takes so many connections at once, an eighth of them from one address.
// Those beyond end at once.
type limited struct {
	net.Listener
	limit int

	mu  sync.Mutex
	all int
	of  map[netip.Addr]int
}

func limit(l net.Listener, n int) *limited {
	return &limited{Listener: l, limit: n, of: map[netip.Addr]int{}}
}

// Accept implements [net.Listener].
func (l *limited) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		from := c.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
		if from.Is6() { // one client can have a whole /64
			from = netip.PrefixFrom(from.WithZone(""), 64).Masked().Addr()
		}
		if l.take(from) {
			return &counted{Conn: c, done: sync.OnceFunc(func() { l.give(from) })}, nil
		}
		c.Close()
	}
}

func (l *limited) take(from netip.Addr) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all >= l.limit || l.of[from] >= max(1, l.limit/share) {
		return false
	}
	l.all++
	l.of[from]++
	return true
}

func (l *limited) give(from netip.Addr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all--
	if l.of[from]--; l.of[from] == 0 {
		delete(l.of, from)
	}
}

// counted is a connection that counts until it is closed.
type counted struct {
	net.Conn
	done func()
}

// Close implements [net.Conn].
func (c *counted) Close() error {
	defer c.done()
	return c.Conn.Close()
}
