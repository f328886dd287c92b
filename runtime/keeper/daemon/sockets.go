package daemon

import (
	"errors"
	"net"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/keeper"
)

// sockets holds the agent's listening sockets, so that clients queue while the agent restarts. The keeper
// never reads from them.
type sockets struct {
	mu    sync.Mutex
	names []string
	fds   []int
}

// hold replaces the held sockets and takes ownership of fds.
func (s *sockets) hold(names []string, fds []int) error {
	if len(names) != len(fds) {
		keeper.CloseAll(fds)
		return errors.New("hold: the numbers of names and sockets must match")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	keeper.CloseAll(s.fds)
	s.names, s.fds = names, fds
	return nil
}

// take transfers the held sockets to the caller.
func (s *sockets) take() (names []string, fds []int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	names, fds = s.names, s.fds
	s.names, s.fds = nil, nil
	return names, fds
}

// drop closes the sockets, so that clients are refused and an agent that does not take them over can bind
// their addresses.
func (s *sockets) drop() { _ = s.hold(nil, nil) }

// receiver is a connection that collects the file descriptors sent with the data.
type receiver struct {
	*net.UnixConn
	control []byte
	fds     []int
}

func newReceiver(c *net.UnixConn) *receiver {
	return &receiver{UnixConn: c, control: make([]byte, unix.CmsgSpace(4*keeper.SocketsMax))} // 4 bytes per descriptor
}

// Read implements [io.Reader].
func (r *receiver) Read(b []byte) (int, error) {
	n, control, _, _, err := r.ReadMsgUnix(b, r.control)
	if control > 0 {
		r.fds = append(r.fds, keeper.Received(r.control[:control])...)
	}
	return n, err
}

// takeFDs returns the descriptors received since its last call.
func (r *receiver) takeFDs() []int {
	got := r.fds
	r.fds = nil
	return slices.Clip(got)
}
