package server

import (
	"net"
	"net/netip"
)

// scopes returns the scopes that a port serves at one of the node's addresses. A scope names a
// group of virtual hosts in the route table; a request is matched only against the hosts in these groups.
func (s *snapshot) scopes(port uint16, local netip.Addr) []string {
	l := s.listeners[port]
	if scopes, ok := l.ScopesAt[local]; ok {
		return scopes
	}
	return l.Scopes
}

// localAddr returns the address of the node at which conn arrived. It does not wait for a PROXY
// protocol header, which names the balancer's address instead.
func localAddr(conn net.Conn) netip.Addr {
	local, _ := clientConnOf(conn).LocalAddr().(*net.TCPAddr)
	return local.AddrPort().Addr().Unmap().WithZone("")
}
