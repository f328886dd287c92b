package server

import (
	"context"
	"net"
)

const MaxExternalConns = maxExternalConns

// ResolveExternalTo makes the name of every external authentication server lead to a test's listener.
func (s *Server) ResolveExternalTo(address string) {
	s.dialExternal = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, address)
	}
}

const FreeMatchBudget = int(freeMatchBudget)

// CountedLoad returns the sum of the bytes and streams that count against all namespaces.
func (s *Server) CountedLoad() int { return s.load.bytes.Total() + s.load.streams.Total() }

// UseUpFreeStreams makes every HTTP/2 request count against its namespace.
func (s *Server) UseUpFreeStreams() { s.load.allStreams.Add(freeStreams) }

// OccupyMatcher acts as a costly expression of a namespace that runs until release is called.
func (s *Server) OccupyMatcher(namespace string) (release func()) {
	s.load.matches.Charge(namespace, 1)
	return func() { s.load.matches.Release(namespace, 1) }
}
