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
