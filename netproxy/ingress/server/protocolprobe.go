package server

import (
	"context"
	"crypto/tls"
	"io"

	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const (
	// http2Greeting is the client's preface and an empty SETTINGS frame.
	http2Greeting = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	settingsFrame = 4
)

// spoken is what an endpoint has responded to. The errors of failed requests cannot tell that: they
// depend on timing, and many TLS servers respond to plain text with status 400.
type spoken struct{ tls, http1, http2 bool }

// mismatch returns Success if the protocol does not explain why all requests ended as failure.
func (s spoken) mismatch(used table.Protocol, failure outcome.Kind) outcome.Kind {
	usedTLS, usedHTTP2 := used == table.HTTP1TLS || used == table.H2, used == table.H2C || used == table.H2
	switch {
	case s.tls && !usedTLS:
		return outcome.WantsTLS
	case failure != outcome.Reset:
	case usedHTTP2 && s.http1 && !s.http2:
		return outcome.WantsHTTP1
	case !usedHTTP2 && s.http2 && !s.http1:
		return outcome.WantsHTTP2
	}
	return outcome.Success
}

// protocols probes e, until one attempt has finished in time.
func (e *endpoint) protocols(ctx context.Context) (s spoken) {
	if known := e.spoken.Load(); known != nil {
		return *known
	}
	secure := tls.Dialer{NetDialer: e.dialer(), Config: &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2", "http/1.1"}}}
	if conn, err := secure.DialContext(ctx, "tcp", e.address); err == nil {
		s.tls, s.http1, s.http2 = true, true, conn.(*tls.Conn).ConnectionState().NegotiatedProtocol == "h2"
		conn.Close()
	} else {
		s.http2 = e.greet(ctx, http2Greeting)[3] == settingsFrame
		s.http1 = e.greet(ctx, "OPTIONS * HTTP/1.1\r\nHost: _\r\nConnection: close\r\n\r\n") == [4]byte{'H', 'T', 'T', 'P'}
	}
	if ctx.Err() != nil {
		return spoken{}
	}
	e.spoken.Store(&s)
	return s
}

// greet returns the start of the response to text, or zeros.
func (e *endpoint) greet(ctx context.Context, text string) (start [4]byte) {
	conn, err := e.dialer().DialContext(ctx, "tcp", e.address)
	if err != nil {
		return start
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_, _ = io.WriteString(conn, text) // after an error, start stays zero
	_, _ = io.ReadFull(conn, start[:])
	return start
}
