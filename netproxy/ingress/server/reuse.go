package server

import (
	"crypto/tls"
	"net"
	"net/http/httptrace"
	"sync"
)

// http1Conn is a connection to a backend that knows whether it is being read, and for which request.
type http1Conn struct {
	stallConn

	mu              sync.Mutex
	changed         sync.Cond
	reading, closed bool
	meter           *headerMeter // nil unless a request waits for its response's header
}

func newHTTP1Conn(conn stallConn) *http1Conn {
	c := &http1Conn{stallConn: conn}
	c.changed.L = &c.mu
	return c
}

// http1ConnOf returns nil for an HTTP/2 connection.
func http1ConnOf(conn net.Conn) *http1Conn {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	c, _ := conn.(*http1Conn)
	return c
}

// begin gives the connection to the request that m meters.
//
// It also keeps the bytes that a backend has sent beyond one response from becoming the next
// client's response. http.Transport closes such a connection when it looks at its read buffer, but
// it can hand the connection to another request before that. begin delays that request until
// the transport reads from the socket, which shows that its buffer is empty, or has closed it.
func (c *http1Conn) begin(m *headerMeter, info httptrace.GotConnInfo) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for info.Reused && !c.reading && !c.closed {
		c.changed.Wait()
	}
	c.meter = m
}

// end stops metering with m. After a response without a body, the next request may have begun already.
func (c *http1Conn) end(m *headerMeter) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.meter == m {
		c.meter = nil
	}
}

// Read implements [net.Conn].
func (c *http1Conn) Read(p []byte) (int, error) {
	if err := c.beforeRead(); err != nil {
		return 0, err
	}
	n, err := c.stallConn.Read(p)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reading = false
	if c.meter != nil {
		c.meter.afterRead(p[:n])
	}
	return n, err
}

func (c *http1Conn) beforeRead() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.meter != nil {
		if err := c.meter.beforeRead(); err != nil {
			c.stallConn.Close() // the header's parser ignores some errors, and must not resume in the middle of a line
			return err
		}
	}
	c.reading = true
	c.changed.Broadcast()
	return nil
}

// Close implements [net.Conn].
func (c *http1Conn) Close() error {
	err := c.stallConn.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	c.changed.Broadcast()
	return err
}
