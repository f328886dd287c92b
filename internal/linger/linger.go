// Package linger closes upgraded HTTP connections without losing what was written to them.
//
// When a socket is closed and the peer sends anything more, such as a WebSocket or SPDY ping,
// the kernel resets the connection and drops the output that the peer has not read yet. A
// lingering connection closes only its sending side, and discards input until the peer closes.
package linger

import (
	"bufio"
	"crypto/tls"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

const (
	// maxSilence is how long a closed connection waits for a peer that sends nothing.
	// Kubernetes' clients send a ping every 5 seconds.
	maxSilence = time.Minute
	// maxLinger bounds the wait for a peer that keeps sending.
	maxLinger = time.Hour
)

// ResponseWriter returns a writer whose hijacked connection lingers when it is closed.
func ResponseWriter(w http.ResponseWriter) http.ResponseWriter { return writer{w} }

type writer struct{ http.ResponseWriter }

// Unwrap serves [http.ResponseController].
func (w writer) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Flush implements [http.Flusher].
func (w writer) Flush() { _ = http.NewResponseController(w.ResponseWriter).Flush() }

// Hijack implements [http.Hijacker].
func (w writer) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	c, rw, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}
	return &conn{Conn: c}, rw, nil
}

type conn struct {
	net.Conn
	closed atomic.Bool
}

type halfCloser interface{ CloseWrite() error }

// Read implements [net.Conn]. A call that is blocked during Close returns with the peer's next byte.
func (c *conn) Read(b []byte) (n int, err error) {
	if !c.closed.Load() {
		n, err = c.Conn.Read(b)
	}
	if c.closed.Load() {
		return 0, net.ErrClosed
	}
	return n, err
}

// CloseWrite lets a reverse proxy pass on the end of one direction.
func (c *conn) CloseWrite() error {
	if half, ok := c.Conn.(halfCloser); ok {
		return half.CloseWrite()
	}
	return c.Close()
}

// Close implements [net.Conn]. It does not wait for the peer.
func (c *conn) Close() error {
	if c.closed.Swap(true) {
		return nil
	}
	half, ok := c.Conn.(halfCloser)
	if !ok {
		return c.Conn.Close()
	}
	_ = c.SetWriteDeadline(time.Now()) // ends a blocked Write, as closing would
	go func() {
		defer c.Conn.Close()
		closeErr := half.CloseWrite()
		if secure, isTLS := c.Conn.(*tls.Conn); closeErr != nil && isTLS {
			// A full buffer had no room for TLS' closing alert.
			if tcp, ok := secure.NetConn().(halfCloser); ok {
				_ = tcp.CloseWrite()
			}
		}
		discarded := make([]byte, 4<<10)
		for end := time.Now().Add(maxLinger); time.Now().Before(end); {
			_ = c.SetReadDeadline(time.Now().Add(maxSilence))
			if _, err := c.Conn.Read(discarded); err != nil {
				return
			}
		}
	}()
	return nil
}
