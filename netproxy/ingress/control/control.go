// Package control defines the protocol between the agent and troupe-ingress: JSON messages on a
// unix stream socket, with listening sockets passed as file descriptors.
//
// An agent must be able to replace a proxy of another release, so [OpHello] and [OpRetire] must
// stay compatible. So must [OpDrain] and the backends of [OpUpdate], which a retired proxy still gets.
// Everything else is used only with a proxy of the agent's own release.
package control

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// Op is what a request asks for.
type Op string

// The operations.
const (
	OpHello    Op = "hello"  // responds with the proxy's build and its listening sockets, unless it is retired
	OpUpdate   Op = "update" // applies an update; it carries a socket for each port that is new to the proxy
	OpDrain    Op = "drain"  // responds when no request is in flight to a removed endpoint at Address
	OpPing     Op = "ping"   // any response will do, also the error of a release that lacks the operation
	OpStats    Op = "stats"
	OpFindings Op = "findings" // responds with the rules that do not work
	OpRetire   Op = "retire"   // stops accepting connections; the proxy exits when its clients have left
)

// MaxSockets is the largest number of sockets in one message, and so the limit on listeners.
const MaxSockets = 250

const sendTimeout = 30 * time.Second

// Message is a request or, with the same ID, its response. Responses can arrive in any order.
type Message struct {
	ID    uint64 `json:"id"`
	Op    Op     `json:"op,omitempty"`
	Error string `json:"error,omitempty"`

	Build    string            `json:"build,omitempty"`
	Update   *table.Update     `json:"update,omitempty"`
	Address  netip.Addr        `json:"address,omitzero"`
	Stats    *table.Stats      `json:"stats,omitempty"`
	Findings []outcome.Finding `json:"findings,omitempty"`

	// Ports has the port of each socket that accompanies the message.
	Ports []uint16 `json:"ports,omitempty"`
	// Sockets are the listening sockets by port. The receiver must close them.
	Sockets map[uint16]*net.TCPListener `json:"-"`
}

// Conn is one end of a control connection. Send is safe for concurrent use; Receive is not.
type Conn struct {
	conn    *net.UnixConn
	decoder *json.Decoder
	oob     []byte     // the buffer for out-of-band data, which carries the file descriptors (4 bytes each)
	files   []*os.File // received, and not yet returned with a message

	sending sync.Mutex
}

// NewConn wraps a connection.
func NewConn(conn *net.UnixConn) *Conn {
	c := &Conn{conn: conn, oob: make([]byte, unix.CmsgSpace(4*MaxSockets))}
	c.decoder = json.NewDecoder(readerFunc(c.read))
	return c
}

// Close closes the connection.
func (c *Conn) Close() error { return c.conn.Close() }

// Send sends m with copies of the given sockets.
func (c *Conn) Send(m Message, sockets map[uint16]syscall.Conn) error {
	var fds []int
	defer func() {
		for _, fd := range fds {
			unix.Close(fd)
		}
	}()
	for port, socket := range sockets {
		fd, err := duplicate(socket)
		if err != nil {
			return fmt.Errorf("pass the socket of port %d: %w", port, err)
		}
		fds = append(fds, fd)
		m.Ports = append(m.Ports, port)
	}
	data, err := json.Marshal(m)
	if err != nil {
		return err
	}
	c.sending.Lock()
	defer c.sending.Unlock()
	if err := c.conn.SetWriteDeadline(time.Now().Add(sendTimeout)); err != nil {
		return err
	}
	if len(fds) > 0 {
		n, _, err := c.conn.WriteMsgUnix(data[:1], unix.UnixRights(fds...), nil) // the descriptors travel with the first byte
		if err != nil {
			return err
		}
		data = data[n:]
	}
	_, err = c.conn.Write(data)
	return err
}

// duplicate returns a new file descriptor for socket. It avoids os.File.Fd, which would switch the shared socket to blocking mode.
func duplicate(socket syscall.Conn) (fd int, err error) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0, err
	}
	controlErr := raw.Control(func(own uintptr) { fd, err = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) })
	return fd, errors.Join(controlErr, err)
}

// Receive returns the next message.
func (c *Conn) Receive() (m Message, err error) {
	err = c.decoder.Decode(&m)
	if err == nil && len(m.Ports) > len(c.files) {
		err = errors.New("a control message arrived without its sockets")
	}
	if err != nil {
		for _, f := range c.files {
			f.Close()
		}
		c.files = nil
		return Message{}, err
	}
	m.Sockets = map[uint16]*net.TCPListener{}
	for _, port := range m.Ports {
		file := c.files[0]             // the files arrive in the order of the ports
		l, _ := net.FileListener(file) // after a failure the port has no socket, which the receiver notices
		if socket, ok := l.(*net.TCPListener); ok {
			m.Sockets[port] = socket
		}
		file.Close()
		c.files = c.files[1:]
	}
	return m, nil
}

// read supplies the JSON decoder with data, and appends the descriptors that arrive with it to c.files.
func (c *Conn) read(p []byte) (int, error) {
	n, oobn, _, _, err := c.conn.ReadMsgUnix(p, c.oob)
	if err != nil {
		return 0, err
	}
	messages, err := unix.ParseSocketControlMessage(c.oob[:oobn])
	for _, m := range messages {
		fds, _ := unix.ParseUnixRights(&m) // other control messages carry no descriptors
		for _, fd := range fds {
			c.files = append(c.files, os.NewFile(uintptr(fd), "listener"))
		}
	}
	if n == 0 && err == nil {
		err = io.EOF
	}
	return n, err
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
