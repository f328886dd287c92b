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

// The socket buffers must hold a whole transaction, and a response to each of its messages. The sizes are
// limits, not allocations.
const (
	sendBuffer    = 64 << 20
	receiveBuffer = 256 << 20
)

// socket is the netlink socket through which one table is changed.
type socket struct {
	ns     int // the network namespace, as for NewOf
	family family
	name   string // of the table

	mu   sync.Mutex
	conn *netlink.Conn // nil while closed
	port uint32        // the netlink port ID of conn, which identifies its changes in notifications
}

// describe names the table in errors.
func (s *socket) describe() string { return s.family.String() + " " + s.name }

// open opens the socket unless it is open. The caller must hold s.mu.
func (s *socket) open() error {
	if s.conn != nil {
		return nil
	}
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: s.ns})
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	port, err := portOf(conn)
	if err = errors.Join(err, setBuffers(conn)); err != nil {
		return fmt.Errorf("open nftables: %w", errors.Join(err, conn.Close()))
	}
	s.conn, s.port = conn, port
	return nil
}

func setBuffers(c *netlink.Conn) error {
	if err := c.SetWriteBuffer(sendBuffer); err != nil {
		return err
	}
	return c.SetReadBuffer(receiveBuffer)
}

// portOf returns the netlink port ID of a socket.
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

// transact sends the messages that encode adds as one transaction.
func (s *socket) transact(encode func(*nftables.Conn) error) error {
	batch, err := encodeBatch(encode)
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
		s.close() // unread responses would be mistaken for those of the next transaction
		// An object that is unexpectedly missing, present or in use means that another program has modified the table.
		// ErrDiffers tells the caller to read the table and compute a new change.
		for _, differs := range []error{unix.ENOENT, unix.EEXIST, unix.EBUSY, os.ErrNotExist, os.ErrExist} {
			if errors.Is(err, differs) {
				return fmt.Errorf("change table %s: %w: %w", s.describe(), netproxy.ErrDiffers, err)
			}
		}
		return fmt.Errorf("change table %s: %w", s.describe(), err)
	}
	return nil
}

// encodeBatch returns the netlink messages of one transaction. The nftables library only encodes them. If
// it sent them, it would request and read an acknowledgement for each, which would dominate the time.
func encodeBatch(encode func(*nftables.Conn) error) (batch []netlink.Message, err error) {
	// The library's test hook captures the messages instead of sending them.
	conn, err := nftables.New(nftables.WithTestDial(func(sent []netlink.Message) ([]netlink.Message, error) {
		batch = sent
		return nil, errBatchCaptured
	}))
	if err != nil {
		return nil, err
	}
	if err := encode(conn); err != nil {
		return nil, err
	}
	if err := conn.Flush(); err != nil && !errors.Is(err, errBatchCaptured) {
		return nil, err
	}
	if len(batch) < 3 {
		return nil, nil // only the batch's begin and end markers
	}
	for i := range batch {
		// The library cannot declare the byte order of a session affinity map's values, which nft needs to list them.
		if err := declareValueByteOrder(&batch[i]); err != nil {
			return nil, err
		}
		h := &batch[i].Header
		h.Flags &^= netlink.Acknowledge | netlink.Echo
		h.Sequence, h.PID = 0, 0 // the socket fills them in
	}
	// Request an acknowledgement only for the last message before the end marker. The kernel reports errors
	// regardless.
	batch[len(batch)-2].Header.Flags |= netlink.Acknowledge
	return batch, nil
}

// errBatchCaptured aborts the library's Flush. After an error other than ENOBUFS, Flush would wait for a response
// to each message.
var errBatchCaptured = fmt.Errorf("caught: %w", unix.ENOBUFS)

// send sends a transaction and waits for its result.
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
	_ = s.conn.Close() // a netlink socket has no unsent data to lose
	s.conn, s.port = nil, 0
}

// isOwnPort reports whether a netlink port ID belongs to this socket.
func (s *socket) isOwnPort(port uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return port != 0 && port == s.port
}
