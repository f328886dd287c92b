package servicemanager

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/dns/server"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/runtime/keeper"
)

// The names under which the service manager holds the agent's sockets.
const (
	clientSocket = "clients"
	dnsUDP       = "names-udp"
	dnsTCP       = "names-tcp"
)

// sockets are the previous agent's listening sockets, by name.
type sockets map[string]*os.File

// keeperSockets takes the sockets from the keeper, unless their agent is still running.
func keeperSockets(ctx context.Context, d agentdirs.Dirs) (sockets, error) {
	if pid, err := d.PID(); err != nil || pid != 0 {
		return nil, err
	}
	return keeper.Take(ctx, d.Run), nil
}

// listenAPI returns the inherited unix socket or a new one. The socket grants root's permissions,
// so the umask makes it private from the start. A stale file is replaced, a live one never.
func (s sockets) listenAPI(socket string) (*net.UnixListener, error) {
	if inherited := s.take(clientSocket); inherited != nil {
		defer inherited.Close()
		l, err := net.FileListener(inherited)
		if listener, ok := l.(*net.UnixListener); ok && listener.Addr().String() == socket && err == nil {
			if _, err := os.Stat(socket); err == nil {
				return listener, nil
			}
		}
		if err == nil {
			l.Close()
		}
	}
	if c, err := net.Dial("unix", socket); err == nil {
		c.Close()
		return nil, fmt.Errorf("another process listens on %s: specify another path with --socket or TROUPE_SOCKET", socket)
	}
	if err := os.Remove(socket); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	if err := os.MkdirAll(filepath.Dir(socket), 0o755); err != nil {
		return nil, err
	}
	old := unix.Umask(0o177)
	defer unix.Umask(old)
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("listen for clients: %w", err)
	}
	l.SetUnlinkOnClose(false) // the next agent may inherit it
	return l, nil
}

// ListenDNS returns the inherited sockets of the cluster DNS or new ones. The service manager keeps them
// open for the next agent.
func (m *Manager) ListenDNS(ctx context.Context, at netip.AddrPort) (*net.UDPConn, *net.TCPListener, error) {
	packets, connections := m.inherited.takeDNS(at)
	if packets == nil {
		err := errors.Join(m.holdSocket(ctx, dnsUDP, nil), m.holdSocket(ctx, dnsTCP, nil)) // held copies would occupy the port
		if err == nil {
			packets, connections, err = server.Listen(ctx, at)
		}
		if err != nil {
			return nil, nil, err
		}
	}
	if err := errors.Join(m.holdSocket(ctx, dnsUDP, packets), m.holdSocket(ctx, dnsTCP, connections)); err != nil {
		return nil, nil, errors.Join(err, packets.Close(), connections.Close())
	}
	return packets, connections, nil
}

// takeDNS returns the inherited DNS sockets if they are bound to at, and closes them otherwise.
func (s sockets) takeDNS(at netip.AddrPort) (*net.UDPConn, *net.TCPListener) {
	udp, tcp := s.take(dnsUDP), s.take(dnsTCP)
	defer udp.Close()
	defer tcp.Close()
	if udp == nil || tcp == nil {
		return nil, nil
	}
	packets, errUDP := net.FilePacketConn(udp)
	connections, errTCP := net.FileListener(tcp)
	p, isUDP := packets.(*net.UDPConn)
	c, isTCP := connections.(*net.TCPListener)
	if isUDP && isTCP && p.LocalAddr().String() == at.String() && c.Addr().String() == at.String() {
		return p, c
	}
	if errUDP == nil {
		packets.Close()
	}
	if errTCP == nil {
		connections.Close()
	}
	return nil, nil
}

func (s sockets) take(name string) *os.File {
	f := s[name]
	delete(s, name)
	return f
}
