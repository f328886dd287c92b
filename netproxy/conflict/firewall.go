package conflict

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

const (
	// waitTimeout limits the wait for a DNS response. A late response only causes a needless trace.
	waitTimeout    = 100 * time.Millisecond
	dnsHeaderLen   = 12
	ownTablePrefix = "troupe"
)

// checkFirewall returns the netfilter rule that drops a datagram to t, or nil.
func (t target) checkFirewall() (*finding, error) {
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: t.from.AsSlice()})
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	// A DNS server rejects a header without a question, and does not count it as a query.
	probe := make([]byte, dnsHeaderLen)
	send := func() (dropped bool) {
		_, err := conn.WriteToUDPAddrPort(probe, netip.AddrPortFrom(t.to, t.port))
		return errors.Is(err, unix.EPERM) // netfilter causes no other error
	}
	if dropped := send(); !dropped && (t.port != ruleset.DNSPort || getsResponse(conn)) {
		return nil, nil
	}
	rule, err := droppingRule(uint16(conn.LocalAddr().(*net.UDPAddr).Port), send)
	if rule == "" {
		return nil, err
	}
	return &finding{rule, "drops the host's traffic to " + t.name, "allow", []string{t.within.String()}}, nil
}

// droppingRule names another program's rule that drops the datagram which send sends from a port, or returns "".
func droppingRule(sourcePort uint16, send func() (dropped bool)) (string, error) {
	dropped := false
	at, err := traceDrop(sourcePort, func() { dropped = send() })
	switch {
	case err != nil:
		return "", fmt.Errorf("trace a lost datagram: %w", err)
	case at == nil && dropped:
		return `a rule outside nftables ("iptables-legacy-save")`, nil
	case at == nil, strings.HasPrefix(at.table, ownTablePrefix):
		return "", nil
	}
	return at.String(), nil
}

func getsResponse(conn *net.UDPConn) bool {
	if err := conn.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
		return false
	}
	_, err := conn.Read(make([]byte, dnsHeaderLen))
	return err == nil
}
