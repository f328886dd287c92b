package local

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/dns/server"
	"github.com/troupe-sh/troupe/internal/place"
	"github.com/troupe-sh/troupe/runtime/keeper"
)

// The names under which the keeper holds the agent's sockets.
const (
	clientSocket = "clients"
	namesUDP     = "names-udp"
	namesTCP     = "names-tcp"
)

// sockets are those that somebody held while there was no agent: who came
// meanwhile waits in them.
type sockets map[string]*os.File

// holder holds a socket while the agent is away, if it has it started again; nil: no
// longer.
type holder interface {
	Hold(ctx context.Context, name string, socket syscall.Conn) error
}

// socketsBefore are those of the agent before in a run directory. One that still runs
// there keeps its own.
func socketsBefore(ctx context.Context, d place.Dirs) (sockets, error) {
	if pid, err := d.PID(); err != nil || pid != 0 {
		return nil, err
	}
	return keeper.Take(ctx, d.Run), nil
}

// clients is the socket to clients; who connects waits for serve. The socket
// carries root's rights, so nobody else may open it at any moment: the umask is
// the whole process's, which must do nothing else meanwhile. One that a killed
// agent left is removed, but never another's: its clients would be cut off.
func (s sockets) clients(socket string) (*net.UnixListener, error) {
	if held := s.take(clientSocket); held != nil {
		defer held.Close()
		l, err := net.FileListener(held)
		if own, ok := l.(*net.UnixListener); ok && own.Addr().String() == socket && err == nil {
			if _, err := os.Stat(socket); err == nil {
				return own, nil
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
	l.SetUnlinkOnClose(false) // the next agent may go on with it
	return l, nil
}

// names opens the sockets of the cluster's DNS, and has them held.
func (s sockets) names(keep holder) func(context.Context, netip.AddrPort) (*net.UDPConn, *net.TCPListener, error) {
	return func(ctx context.Context, at netip.AddrPort) (*net.UDPConn, *net.TCPListener, error) {
		packets, connections := s.namesHeld(at)
		if packets == nil {
			// Those that broke are in the way as long as somebody has them.
			err := errors.Join(keep.Hold(ctx, namesUDP, nil), keep.Hold(ctx, namesTCP, nil))
			if err == nil {
				packets, connections, err = server.Listen(ctx, at)
			}
			if err != nil {
				return nil, nil, err
			}
		}
		if err := errors.Join(keep.Hold(ctx, namesUDP, packets), keep.Hold(ctx, namesTCP, connections)); err != nil {
			return nil, nil, errors.Join(err, packets.Close(), connections.Close())
		}
		return packets, connections, nil
	}
}

// namesHeld are those of the agent before, if they are for that address.
func (s sockets) namesHeld(at netip.AddrPort) (*net.UDPConn, *net.TCPListener) {
	udp, tcp := s.take(namesUDP), s.take(namesTCP)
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
