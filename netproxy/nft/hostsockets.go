package nft

import (
	"encoding/binary"
	"errors"
	"net"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// outgoingSockets lists the TCP connections that processes in this network namespace have opened. It omits those that
// they have accepted, whose peers are clients, whatever an EndpointSlice says.
func outgoingSockets() (all []*netlink.Socket) {
	for _, f := range []uint8{unix.AF_INET, unix.AF_INET6} {
		sockets, _ := netlink.SocketDiagTCP(f) // a kernel without tcp_diag must still end Service connections
		all = append(all, sockets...)
	}
	listening := map[uint16]bool{}
	for _, s := range all {
		if s.State == netlink.TCP_LISTEN {
			listening[s.ID.SourcePort] = true
		}
	}
	return slices.DeleteFunc(all, func(s *netlink.Socket) bool { return s.State != netlink.TCP_ESTABLISHED || listening[s.ID.SourcePort] })
}

// abortSocket does what "ss --kill" does. [netlink.SocketDestroy] supports only IPv4.
func abortSocket(s *netlink.Socket) error {
	body := []byte{s.Family, unix.IPPROTO_TCP, 7: 0} // struct inet_diag_req_v2; see sock_diag(7)
	body = binary.BigEndian.AppendUint16(body, s.ID.SourcePort)
	body = binary.BigEndian.AppendUint16(body, s.ID.DestinationPort)
	for _, ip := range []net.IP{s.ID.Source, s.ID.Destination} {
		if s.Family == unix.AF_INET {
			ip = slices.Concat(ip.To4(), make(net.IP, net.IPv6len-net.IPv4len))
		}
		body = append(body, ip...)
	}
	for _, field := range []uint32{s.ID.Interface, s.ID.Cookie[0], s.ID.Cookie[1]} {
		body = binary.NativeEndian.AppendUint32(body, field)
	}
	request := nl.NewNetlinkRequest(nl.SOCK_DESTROY, unix.NLM_F_ACK)
	request.AddRawData(body)
	_, err := request.Execute(unix.NETLINK_INET_DIAG, 0)
	if errors.Is(err, unix.ENOENT) { // it was closed meanwhile
		return nil
	}
	return err
}
