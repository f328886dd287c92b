package host

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Socket states in /proc/net.
const (
	tcpListen      = "0A"
	udpUnconnected = "07"
)

// tcpListeners prefers sock_diag, which can skip connections. Reading /proc/net/tcp walks the
// kernel's whole connection table, which takes milliseconds even when it is empty.
func tcpListeners() ([]netip.AddrPort, error) {
	v4, err4 := diagListeners(unix.AF_INET)
	v6, err6 := diagListeners(unix.AF_INET6)
	if err4 != nil || err6 != nil {
		return sockets("tcp", tcpListen)
	}
	return append(v4, v6...), nil
}

// diagListeners lists the TCP listeners of an address family; see sock_diag(7).
// netlink.SocketDiagTCP would list all connections too.
func diagListeners(family uint8) (found []netip.AddrPort, err error) {
	const (
		requestSize = 56 // struct inet_diag_req_v2
		statesAt    = 4
		portAt      = 4 // in struct inet_diag_msg
		addrAt      = 8
	)
	body := make([]byte, requestSize)
	body[0], body[1] = family, unix.IPPROTO_TCP
	binary.NativeEndian.PutUint32(body[statesAt:], 1<<netlink.TCP_LISTEN)
	request := nl.NewNetlinkRequest(nl.SOCK_DIAG_BY_FAMILY, unix.NLM_F_DUMP)
	request.AddRawData(body)
	replies, err := request.Execute(unix.NETLINK_SOCK_DIAG, nl.SOCK_DIAG_BY_FAMILY)
	for _, m := range replies {
		if len(m) < addrAt+16 {
			return nil, errors.New("short sock_diag message")
		}
		addr := netip.AddrFrom16([16]byte(m[addrAt:]))
		if family == unix.AF_INET {
			addr = netip.AddrFrom4([4]byte(m[addrAt:]))
		}
		found = append(found, netip.AddrPortFrom(addr, binary.BigEndian.Uint16(m[portAt:])))
	}
	return found, err
}

// sockets lists the local endpoints of a protocol's IPv4 and IPv6 sockets in a state.
func sockets(protocol, state string) (all []netip.AddrPort, err error) {
	// Not /proc/net, which follows the main thread even into a pod's network namespace.
	return socketsOf("thread-self", protocol, state)
}

// parseSockets reads a socket table in the format of /proc/net/tcp.
func parseSockets(table io.Reader, state string) (found []netip.AddrPort, err error) {
	lines := bufio.NewScanner(table)
	lines.Scan() // the header
	for lines.Scan() {
		fields := strings.Fields(lines.Text())
		if len(fields) < 4 {
			return nil, fmt.Errorf("unexpected line %q", lines.Text())
		}
		localAddress, socketState := fields[1], fields[3]
		if socketState == state {
			e, err := parseEndpoint(localAddress)
			if err != nil {
				return nil, err
			}
			found = append(found, e)
		} else if state == tcpListen {
			break // listeners come first, and there may be a great many connections
		}
	}
	return found, lines.Err()
}

// parseEndpoint reads ADDRESS:PORT in hexadecimal. The address is 32-bit words in host byte order.
func parseEndpoint(text string) (netip.AddrPort, error) {
	words, portText, _ := strings.Cut(text, ":")
	port, err := strconv.ParseUint(portText, 16, 16)
	var raw []byte
	for ; err == nil && len(words) >= 8; words = words[8:] {
		var word uint64
		word, err = strconv.ParseUint(words[:8], 16, 32)
		raw = binary.NativeEndian.AppendUint32(raw, uint32(word))
	}
	addr, ok := netip.AddrFromSlice(raw)
	if err != nil || !ok {
		return netip.AddrPort{}, fmt.Errorf("unexpected socket address %q", text)
	}
	return netip.AddrPortFrom(addr, uint16(port)), nil
}
