package daemon

import (
	"errors"
	"net"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/keeper"
)

// sockets are those that an agent listens on, held so that who connects while it is
// away waits for the next one. Nobody here reads them.
type sockets struct {
	mu    sync.Mutex
	names []string
	fds   []int
}

// hold holds these and no others.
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

// take gives them away.
func (s *sockets) take() (names []string, fds []int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	names, fds = s.names, s.fds
	s.names, s.fds = nil, nil
	return names, fds
}

// drop lets them go: who connects is refused again, and an agent that knows nothing
// of them finds its addresses free.
func (s *sockets) drop() { _ = s.hold(nil, nil) }

// receiver is a connection over which sockets come with the bytes.
type receiver struct {
	*net.UnixConn
	control []byte
	got     []int
}

func newReceiver(c *net.UnixConn) *receiver {
	return &receiver{UnixConn: c, control: make([]byte, unix.CmsgSpace(4*keeper.SocketsMax))}
}

// Read implements [io.Reader].
func (r *receiver) Read(b []byte) (int, error) {
	n, control, _, _, err := r.ReadMsgUnix(b, r.control)
	if control > 0 {
		r.got = append(r.got, keeper.Received(r.control[:control])...)
	}
	return n, err
}

// taken are those that came since the last time.
func (r *receiver) taken() []int {
	got := r.got
	r.got = nil
	return slices.Clip(got)
}
