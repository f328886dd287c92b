//go:build integration && long

package reachability_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	echoPort       = 9000
	attemptTimeout = time.Second
)

// send sends the probe's token once, and waits for the response if the endpoint gives one. A probe is one sender's
// attempt to reach one endpoint (probes_test.go). Its token is a unique text, by which packet captures detect delivery
// even without a response.
func (p *probe) send() error {
	dialer := net.Dialer{Timeout: attemptTimeout, Control: func(_, _ string, raw syscall.RawConn) (err error) {
		failed := raw.Control(func(fd uintptr) { err = p.setSocketOptions(int(fd)) })
		return errors.Join(failed, err)
	}}
	if p.from.source != nil {
		source := netip.AddrPortFrom(p.from.source.addrs[familyOf(p.to.addr.Addr())], 0)
		dialer.LocalAddr = net.UDPAddrFromAddrPort(source)
		if p.to.network == "tcp" {
			dialer.LocalAddr = net.TCPAddrFromAddrPort(source)
		}
	}
	var conn net.Conn
	if err := p.from.in(func() (err error) { conn, err = dialer.Dial(p.to.network, p.to.addr.String()); return err }); err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(attemptTimeout)); err != nil {
		return err
	}
	return p.to.exchange(conn, p.token)
}

func (p *probe) setSocketOptions(fd int) (err error) {
	enable := func(level, option int) { err = errors.Join(err, unix.SetsockoptInt(fd, level, option, 1)) }
	if p.from.forges() {
		enable(unix.SOL_IP, unix.IP_TRANSPARENT) // allows any source address, in IPv6 too
	}
	if p.to.network == "tcp" && p.oneWay { // without a handshake, the token must be in the SYN
		enable(unix.SOL_TCP, unix.TCP_FASTOPEN_CONNECT)
		enable(unix.SOL_TCP, unix.TCP_FASTOPEN_NO_COOKIE)
	}
	return err
}

// An exchangeFunc sends a token in an endpoint's protocol, and checks the response.
type exchangeFunc func(net.Conn, token) error

func writeToken(conn net.Conn, id token) error {
	_, err := conn.Write([]byte(id))
	return err
}

func echoToken(conn net.Conn, id token) error {
	if err := writeToken(conn, id); err != nil {
		return err
	}
	_, err := io.ReadFull(conn, make([]byte, len(id)))
	return err
}

func queryDNS(conn net.Conn, id token) error {
	query := new(dns.Msg).SetQuestion("kubernetes.default.svc.cluster.local.", dns.TypeA).SetEdns0(dns.MinMsgSize, false)
	query.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_PADDING{Padding: []byte(id)}}
	response, _, err := (&dns.Client{Timeout: attemptTimeout}).ExchangeWithConn(query, &dns.Conn{Conn: conn})
	if err == nil && len(response.Answer) == 0 {
		return fmt.Errorf("%s without records", dns.RcodeToString[response.Rcode])
	}
	return err
}

// encapsulate sends a token as a node would send a datagram between two pods to the VXLAN port of node.
func encapsulate(node, from, to netip.Addr) exchangeFunc {
	return func(conn net.Conn, id token) error {
		const hasVNI = 1 << 11
		header := binary.BigEndian.AppendUint32(words(hasVNI, 0), pathset.VNI<<8)
		destination, source := pathset.EndOf(node), pathset.MAC{2, 0, 0, 0, 0, 1}
		etherType := [...]int{unix.ETH_P_IP, unix.ETH_P_IPV6}[familyOf(to)]
		_, err := conn.Write(slices.Concat(header, destination[:], source[:], words(etherType), udpPacket(from, to, []byte(id))))
		return err
	}
}

// udpPacket returns an IP packet for the discard port. The payload's length must be even.
func udpPacket(from, to netip.Addr, payload []byte) []byte {
	const discardPort, hopLimit, udpHeader, ipv4Header = 9, 64, 8, 20
	addrs, length := slices.Concat(from.AsSlice(), to.AsSlice()), udpHeader+len(payload)
	udp := words(discardPort, discardPort, length)
	udp = slices.Concat(udp, checksum(addrs, words(unix.IPPROTO_UDP, length), udp, payload), payload)
	// 0x6000 begins an IPv6 header, and 0x4500 an IPv4 header without options.
	if to.Is6() {
		return slices.Concat(words(0x6000, 0, length, unix.IPPROTO_UDP<<8|hopLimit), addrs, udp)
	}
	ip := words(0x4500, ipv4Header+length, 0, 0, hopLimit<<8|unix.IPPROTO_UDP)
	return slices.Concat(ip, checksum(ip, addrs), addrs, udp)
}

// words encodes 16-bit values in network byte order.
func words(values ...int) (encoded []byte) {
	for _, v := range values {
		encoded = binary.BigEndian.AppendUint16(encoded, uint16(v))
	}
	return encoded
}

// checksum returns the Internet checksum of RFC 1071.
func checksum(parts ...[]byte) []byte {
	sum := 0
	for word := range slices.Chunk(slices.Concat(parts...), 2) {
		sum += int(binary.BigEndian.Uint16(word))
	}
	return words(0xffff - sum%0xffff)
}

// serveEcho returns TCP and UDP data to its sender until the test ends.
func serveEcho(t *testing.T, in enterFunc, addr netip.Addr) {
	address := netip.AddrPortFrom(addr, echoPort).String()
	var tcp net.Listener
	var udp net.PacketConn
	lab.Eventually(t, e2e.Timeout, "duplicate address detection ends", func() error {
		return in(func() (err error) { tcp, err = net.Listen("tcp", address); return err })
	})
	t.Cleanup(func() { tcp.Close() })
	must.Succeed(t, in(func() (err error) { udp, err = net.ListenPacket("udp", address); return err }))
	t.Cleanup(func() { udp.Close() })
	// The clients report lost responses.
	go func() {
		for conn, err := tcp.Accept(); err == nil; conn, err = tcp.Accept() {
			go func() {
				defer conn.Close()
				_ = conn.SetDeadline(time.Now().Add(2 * attemptTimeout))
				_, _ = io.Copy(conn, conn)
			}()
		}
	}()
	go func() {
		data := make([]byte, 512)
		for n, from, err := udp.ReadFrom(data); err == nil; n, from, err = udp.ReadFrom(data) {
			_, _ = udp.WriteTo(data[:n], from)
		}
	}()
}
