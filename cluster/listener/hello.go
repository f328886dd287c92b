package listener

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"time"
)

// peekServerName reads the TLS ClientHello. It returns the server name (SNI), and a connection that replays
// the bytes that were read.
func peekServerName(c net.Conn) (name string, replaying net.Conn, err error) {
	var read bytes.Buffer
	var found *tls.ClientHelloInfo
	if err := c.SetReadDeadline(time.Now().Add(helloTimeout)); err != nil {
		return "", nil, err
	}
	// Use crypto/tls as the parser. It cannot respond, because writes fail.
	err = tls.Server(readOnlyConn{io.TeeReader(c, &read), c}, &tls.Config{
		GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
			found = h
			return nil, errHelloRead
		},
	}).Handshake()
	if found == nil {
		return "", nil, err
	}
	if err := c.SetReadDeadline(time.Time{}); err != nil {
		return "", nil, err
	}
	return found.ServerName, &replayConn{Conn: c, r: io.MultiReader(&read, c)}, nil
}

// errHelloRead aborts the handshake once the ClientHello is parsed.
var errHelloRead = errors.New("heard")

// readOnlyConn is a connection that reads from r and fails all writes.
type readOnlyConn struct {
	r io.Reader
	net.Conn
}

// Read implements [net.Conn].
func (l readOnlyConn) Read(b []byte) (int, error) { return l.r.Read(b) }

// Write implements [net.Conn].
func (readOnlyConn) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }

// replayConn is a connection that first returns the bytes already read from it.
type replayConn struct {
	net.Conn
	r io.Reader
}

// Read implements [net.Conn].
func (r *replayConn) Read(b []byte) (int, error) { return r.r.Read(b) }

// splice copies between two connections until both directions have ended, and closes them.
func splice(a, b net.Conn) {
	var copies sync.WaitGroup
	copyOneWay := func(to, from net.Conn) {
		_, _ = io.Copy(to, from) // either side may disconnect
		if c, ok := to.(interface{ CloseWrite() error }); ok {
			_ = c.CloseWrite()
		} else {
			_ = to.Close()
		}
	}
	copies.Go(func() { copyOneWay(a, b) })
	copies.Go(func() { copyOneWay(b, a) })
	copies.Wait()
	a.Close()
	b.Close()
}
