package nft

import (
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy"
)

// Buffers of the sockets: the kernel takes a transaction in one piece, and
// answers for each message in it. They are limits, not memory that is held.
const (
	sendBuffer    = 64 << 20
	receiveBuffer = 256 << 20
)

// socket is by which one table is changed.
type socket struct {
	ns     int
	family family
	name   string // of the table

	mu   sync.Mutex
	conn *netlink.Conn // nil: none is open
	port uint32        // its number: changes that come from there are ours
}

// describe names the table in errors.
func (s *socket) describe() string { return s.family.String() + " " + s.name }

// open opens the socket of changes, if it is not. Call with the lock held.
func (s *socket) open() error {
	if s.conn != nil {
		return nil
	}
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: s.ns})
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	port, err := portOf(conn)
	if err = errors.Join(err, buffers(conn)); err != nil {
		return fmt.Errorf("open nftables: %w", errors.Join(err, conn.Close()))
	}
	s.conn, s.port = conn, port
	return nil
}

func buffers(c *netlink.Conn) error {
	if err := c.SetWriteBuffer(sendBuffer); err != nil {
		return err
	}
	return c.SetReadBuffer(receiveBuffer)
}

// portOf is the number by which the kernel knows a socket.
func portOf(c *netlink.Conn) (port uint32, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, err
	}
	cerr := raw.Control(func(fd uintptr) {
		var a unix.Sockaddr
		if a, err = unix.Getsockname(int(fd)); err == nil {
			if nl, ok := a.(*unix.SockaddrNetlink); ok {
				port = nl.Pid
			}
		}
	})
	return port, errors.Join(err, cerr)
}

// transact makes in one step what encode adds.
func (s *socket) transact(encode func(*nftables.Conn) error) error {
	batch, err := messages(encode)
	if err != nil {
		return fmt.Errorf("rules of table %s: %w", s.describe(), err)
	}
	if len(batch) == 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.open(); err != nil {
		return err
	}
	if err := send(s.conn, batch); err != nil {
		s.close() // answers that were not read would be taken for those of the next
		for _, differs := range []error{unix.ENOENT, unix.EEXIST, unix.EBUSY, os.ErrNotExist, os.ErrExist} {
			if errors.Is(err, differs) {
				return fmt.Errorf("change table %s: %w: %w", s.describe(), netproxy.ErrDiffers, err)
			}
		}
		return fmt.Errorf("change table %s: %w", s.describe(), err)
	}
	return nil
}

// messages are those of a change, as the kernel takes them in one transaction.
// The library encodes them, but does not send them: it would have every one
// acknowledged and read them one by one, which takes longer than all the rest.
func messages(encode func(*nftables.Conn) error) (batch []netlink.Message, err error) {
	conn, err := nftables.New(nftables.WithTestDial(func(sent []netlink.Message) ([]netlink.Message, error) {
		batch = sent
		return nil, errCaught
	}))
	if err != nil {
		return nil, err
	}
	if err := encode(conn); err != nil {
		return nil, err
	}
	if err := conn.Flush(); err != nil && !errors.Is(err, errCaught) {
		return nil, err
	}
	if len(batch) < 3 {
		return nil, nil // nothing differs
	}
	for i := range batch {
		h := &batch[i].Header
		h.Flags &^= netlink.Acknowledge | netlink.Echo
		h.Sequence, h.PID = 0, 0 // the socket's own
	}
	// Between the first and the last message, which hold the transaction
	// together; errors come by themselves.
	batch[len(batch)-2].Header.Flags |= netlink.Acknowledge
	return batch, nil
}

// errCaught stops the library: after any other error it would wait for an
// answer to each message.
var errCaught = fmt.Errorf("caught: %w", unix.ENOBUFS)

// send has the kernel make a transaction.
func send(conn *netlink.Conn, batch []netlink.Message) error {
	if _, err := conn.SendMessages(batch); errors.Is(err, unix.EMSGSIZE) {
		return fmt.Errorf("%w: if the agent runs in a user namespace, run \"sysctl -w net.core.wmem_max=%d\" on the outer host", err, sendBuffer)
	} else if err != nil {
		return err
	}
	_, err := conn.Receive()
	return err
}

func (s *socket) close() {
	_ = s.conn.Close() // a netlink socket has nothing to say when it closes
	s.conn, s.port = nil, 0
}

// ours tells whether a change came from this table's own socket.
func (s *socket) ours(port uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return port != 0 && port == s.port
}
