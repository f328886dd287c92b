package server

import (
	"context"
	"crypto/tls"
	"io"

	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// This file detects which protocols an endpoint speaks, to explain a route that fails because it uses the
// wrong one.

const (
	// http2Greeting is the client's preface and an empty SETTINGS frame.
	http2Greeting = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	settingsFrame = 4
)

// supportedProtocols are those in which an endpoint has responded. The errors of failed requests cannot tell that: they
// depend on timing, and many TLS servers respond to plain text with status 400.
type supportedProtocols struct{ tls, http1, http2 bool }

// mismatch returns the outcome that names the protocol to use instead of used. failure is how the
// requests have failed. It returns Success if the protocol does not explain that.
func (s supportedProtocols) mismatch(used table.Protocol, failure outcome.Kind) outcome.Kind {
	usedTLS := used == table.HTTP1TLS || used == table.H2
	usedHTTP2 := used == table.H2C || used == table.H2
	switch {
	case s.tls && !usedTLS:
		return outcome.WantsTLS
	case failure != outcome.Reset: // the wrong HTTP version shows only as a reset
	case usedHTTP2 && s.http1 && !s.http2:
		return outcome.WantsHTTP1
	case !usedHTTP2 && s.http2 && !s.http1:
		return outcome.WantsHTTP2
	}
	return outcome.Success
}

// detectProtocols probes e. It caches the first result that is complete before ctx expires.
func (e *endpoint) detectProtocols(ctx context.Context) (s supportedProtocols) {
	if known := e.detectedProtocols.Load(); known != nil {
		return *known
	}
	secure := tls.Dialer{NetDialer: e.dialer(), Config: &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2", "http/1.1"}}}
	if conn, err := secure.DialContext(ctx, "tcp", e.address); err == nil {
		s.tls = true
		s.http1 = true
		s.http2 = conn.(*tls.Conn).ConnectionState().NegotiatedProtocol == "h2"
		conn.Close()
	} else {
		// The fourth byte of an HTTP/2 frame is its type.
		s.http2 = e.greet(ctx, http2Greeting)[3] == settingsFrame
		s.http1 = e.greet(ctx, "OPTIONS * HTTP/1.1\r\nHost: _\r\nConnection: close\r\n\r\n") == [4]byte{'H', 'T', 'T', 'P'}
	}
	if ctx.Err() != nil {
		return supportedProtocols{}
	}
	e.detectedProtocols.Store(&s)
	return s
}

// greet returns the start of the response to text, or zeros.
func (e *endpoint) greet(ctx context.Context, text string) (start [4]byte) {
	conn, err := e.dialer().DialContext(ctx, "tcp", e.address)
	if err != nil {
		return start
	}
	defer conn.Close()
	cancelClose := context.AfterFunc(ctx, func() { conn.Close() })
	defer cancelClose()
	_, _ = io.WriteString(conn, text) // after an error, start stays zero
	_, _ = io.ReadFull(conn, start[:])
	return start
}
