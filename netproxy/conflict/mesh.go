package conflict

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"
)

// checkMesh returns the netfilter rule that drops WireGuard's datagrams to the first blocked peer, or nil.
func (c Cluster) checkMesh() (*finding, error) {
	for _, peer := range c.MeshPeers {
		if !isDropped(c.MeshPort, peer) {
			continue
		}
		rule, err := droppingRule(c.MeshPort, func() bool { return isDropped(c.MeshPort, peer) })
		if rule == "" {
			return nil, err
		}
		return &finding{rule, "drops WireGuard's traffic to " + peer.String(), "allow", []string{fmt.Sprint("UDP from port ", c.MeshPort)}}, nil
	}
	return nil, nil
}

// isDropped sends a datagram too short for WireGuard, and reports whether the host's firewall drops it.
// The socket is raw because WireGuard has bound sourcePort.
func isDropped(sourcePort uint16, to netip.AddrPort) bool {
	conn, err := net.DialIP("ip:udp", nil, &net.IPAddr{IP: to.Addr().AsSlice()})
	if err != nil {
		return false // the host has no route, which the mesh reports
	}
	defer conn.Close()
	if to.Addr().Is6() && enableChecksum(conn) != nil {
		return false
	}
	const length, noChecksum, payload = 10, 0, 0
	err = binary.Write(conn, binary.BigEndian, []uint16{sourcePort, to.Port(), length, noChecksum, payload})
	return errors.Is(err, unix.EPERM)
}

// enableChecksum makes the kernel fill in the UDP checksum, without which an IPv6 peer counts a checksum error.
func enableChecksum(conn *net.IPConn) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	const offset = 6 // in the UDP header
	controlErr := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_CHECKSUM, offset) })
	return errors.Join(controlErr, err)
}
