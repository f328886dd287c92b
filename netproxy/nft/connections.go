package nft

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Connections are the TCP connections of the process's network namespace, in both families: those that the Service
// rules have translated, and those of its own sockets.
type Connections struct{}

// Backends returns the distinct addresses at which the connections end.
func (Connections) Backends() ([]netip.AddrPort, error) {
	entries, err := netlink.ConntrackTableList(netlink.ConntrackTable, unix.AF_UNSPEC)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, fmt.Errorf("list conntrack entries: %w", err)
	}
	found := backendSet{}
	for _, e := range entries {
		if backend, ok := tcpBackend(e); ok {
			found[backend] = true
		}
	}
	for _, s := range outgoingSockets() {
		found[addrPortOf(s.ID.Destination, s.ID.DestinationPort)] = true
	}
	return slices.Collect(maps.Keys(found)), nil
}

// End deletes the conntrack entries of the Service connections to backends. A client's next packet then passes the
// rules again, and gets a reset from them or from another endpoint. That does not work for a socket that is connected
// to a backend directly, so End aborts it.
func (Connections) End(backends []netip.AddrPort) error {
	selected := backendSet{}
	for _, backend := range backends {
		selected[backend] = true
	}
	for _, f := range []netlink.InetFamily{unix.AF_INET, unix.AF_INET6} {
		_, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, f, selected)
		if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
			return fmt.Errorf("delete conntrack entries: %w", err)
		}
	}
	for _, s := range outgoingSockets() {
		if peer := addrPortOf(s.ID.Destination, s.ID.DestinationPort); selected[peer] {
			if err := abortSocket(s); err != nil {
				return fmt.Errorf("abort the connection to %v, which needs a kernel with CONFIG_INET_DIAG_DESTROY: %w", peer, err)
			}
		}
	}
	return nil
}

type backendSet map[netip.AddrPort]bool

// MatchConntrackFlow implements [netlink.CustomConntrackFilter].
func (s backendSet) MatchConntrackFlow(e *netlink.ConntrackFlow) bool {
	backend, ok := tcpBackend(e)
	return ok && s[backend]
}

// tcpBackend returns the backend of a TCP connection to a Service.
func tcpBackend(e *netlink.ConntrackFlow) (backend netip.AddrPort, ok bool) {
	return addrPortOf(e.Reverse.SrcIP, e.Reverse.SrcPort), e.Forward.Protocol == unix.IPPROTO_TCP && isService(e)
}

func addrPortOf(ip net.IP, port uint16) netip.AddrPort {
	addr, _ := netip.AddrFromSlice(ip)
	return netip.AddrPortFrom(addr.Unmap(), port)
}
