//go:build integration

package proxydiff

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
)

// This file has the server behind the proxies that compare_test.go compares, nginx and Troupe's ingress proxy. An
// exchange is one test case, and message.describe renders a request as one line.

// Only the cases that set exchange.forwarding compare these headers.
var forwardingHeaders = []string{
	"forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-port", "x-forwarded-proto", "x-forwarded-scheme",
	"x-real-ip", "x-request-id", "x-scheme",
}

// reply is a backend's reaction to a request.
type reply struct {
	text  string
	early bool // send text without reading the request's body
	// then runs after text is sent, and the connection is closed when it returns.
	// Without it, the backend waits for the next request.
	then func(*backendConn)
}

func sends(text string) []reply          { return []reply{{text: text}} }
func sendsAndCloses(text string) []reply { return []reply{{text: text, then: hangUp}} }

func hangUp(*backendConn)    {}
func reset(c *backendConn)   { _ = c.SetLinger(0) }
func discard(c *backendConn) { _, _ = io.Copy(io.Discard, c.reader) }
func echo(c *backendConn)    { _, _ = io.Copy(c, c.reader) }

// backend is a scripted server. It records the requests that it reacts to, but not incomplete
// ones, because timing decides how much of those a proxy passes on.
type backend struct {
	socket  *net.TCPListener
	ignored []string

	mu       sync.Mutex
	replies  []reply
	received []string
	last     *backendConn
}

type backendConn struct {
	*net.TCPConn
	reader *bufio.Reader
	closed chan struct{}
}

func startBackend(t *testing.T, x exchange) *backend {
	b := &backend{socket: listen(t), replies: x.replies}
	if !x.forwarding {
		b.ignored = forwardingHeaders
	}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := b.socket.AcceptTCP()
			if err != nil {
				return
			}
			context.AfterFunc(t.Context(), func() { conn.Close() })
			running.Go(func() { b.serve(&backendConn{conn, bufio.NewReader(conn), make(chan struct{})}) })
		}
	})
	t.Cleanup(func() {
		b.socket.Close()
		running.Wait()
	})
	return b
}

func (b *backend) address() netip.AddrPort { return netip.MustParseAddrPort(b.socket.Addr().String()) }

// serve ignores write errors, because a proxy may close the connection at any time.
func (b *backend) serve(c *backendConn) {
	defer close(c.closed)
	defer c.Close()
	for {
		m, err := readHead(c.reader)
		if err != nil {
			return
		}
		r := b.nextReply()
		if !r.early {
			if m.header("expect") == "100-continue" {
				_, _ = io.WriteString(c, head("HTTP/1.1 100 Continue"))
			}
			if m.readBody(c.reader) != nil {
				return
			}
		}
		b.record(c, m)
		_, _ = io.WriteString(c, r.text)
		if r.then != nil {
			r.then(c)
			return
		}
	}
}

func (b *backend) nextReply() (r reply) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.replies) == 0 {
		return reply{text: noContent()}
	}
	r, b.replies = b.replies[0], b.replies[1:]
	return r
}

func (b *backend) record(c *backendConn, m message) {
	text := m.describe(b.ignored...)
	switch m.header("host") {
	case "":
		text += " without Host"
	case b.address().String():
		text = m.describe(append(slices.Clone(b.ignored), "host")...) + " [Host: BACKEND]"
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.received, b.last = append(b.received, text), c
}

func (b *backend) requests() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.received)
}

// lastConn returns the connection of the latest request.
func (b *backend) lastConn(t *testing.T) *backendConn {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.last == nil {
		t.Fatal("the backend received no request")
	}
	return b.last
}
