package process

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/netproxy/ingress/control"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// ports are the agent's copies of the ingress proxy's listening sockets. They stay open while the proxy restarts.
type ports struct {
	address      netip.Addr
	reclaimDelay time.Duration // how long a port must stay free after a host process has used it, so that the process can restart
	open         map[uint16]*net.TCPListener
	usedAt       map[uint16]time.Time // when a host process was last seen on a port
}

// adjust opens the listeners' ports and closes all others.
func (p *ports) adjust(listeners []table.Listener) (applied ingress.Applied, err error) {
	if len(listeners) > control.MaxSockets {
		return applied, fmt.Errorf("%d ports exceed the limit of %d", len(listeners), control.MaxSockets)
	}
	for port, socket := range p.open {
		if !slices.ContainsFunc(listeners, func(l table.Listener) bool { return l.Port == port }) {
			socket.Close()
			delete(p.open, port)
		}
	}
	for _, l := range listeners {
		switch err := p.listen(l.Port); {
		case errors.Is(err, syscall.EADDRINUSE):
			applied.InUse = append(applied.InUse, l.Port)
		case err != nil:
			return ingress.Applied{}, err
		default:
			applied.Listening = append(applied.Listening, l.Port)
		}
	}
	return applied, nil
}

// listen opens a port. It fails with EADDRINUSE while a host process uses the port, and for reclaimDelay afterwards.
func (p *ports) listen(port uint16) error {
	if p.open[port] != nil {
		return nil
	}
	if at, used := p.usedAt[port]; used && time.Since(at) < p.reclaimDelay {
		if inUse(port) {
			p.usedAt[port] = time.Now()
		}
		return syscall.EADDRINUSE
	}
	socket, err := net.ListenTCP("tcp", &net.TCPAddr{IP: p.address.AsSlice(), Port: int(port)})
	if errors.Is(err, syscall.EADDRINUSE) {
		p.usedAt[port] = time.Now()
	}
	if err != nil {
		return err
	}
	delete(p.usedAt, port)
	p.open[port] = socket
	return nil
}

// inUse reports whether a port is taken, or cannot be checked. It binds without listening, which does not
// block a server that is starting.
func inUse(port uint16) bool {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return true
	}
	defer unix.Close(fd)
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
		return true
	}
	return unix.Bind(fd, &unix.SockaddrInet4{Port: int(port)}) != nil
}

// adopt takes over the sockets of a running proxy.
func (p *ports) adopt(sockets map[uint16]*net.TCPListener) {
	for port, socket := range sockets {
		if p.open[port] == nil {
			p.open[port] = socket
		} else {
			socket.Close()
		}
	}
}

func (p *ports) snapshot() map[uint16]*net.TCPListener { return maps.Clone(p.open) }

func (p *ports) closeAll() {
	for _, socket := range p.open {
		socket.Close()
	}
	clear(p.open)
}
