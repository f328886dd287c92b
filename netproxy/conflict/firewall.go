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
func (t target) checkFirewall() (*Conflict, error) {
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: t.from.AsSlice()})
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	// A DNS server rejects a header without a question, and does not count it as a query.
	probe := make([]byte, dnsHeaderLen)
	dropped := false
	send := func() {
		_, err := conn.WriteToUDPAddrPort(probe, netip.AddrPortFrom(t.to, t.port))
		dropped = errors.Is(err, unix.EPERM) // netfilter causes no other error
	}
	send()
	if !dropped && (t.port != ruleset.DNSPort || getsResponse(conn)) {
		return nil, nil
	}
	at, err := traceDrop(uint16(conn.LocalAddr().(*net.UDPAddr).Port), send)
	found := &Conflict{Effect: "drops the host's traffic to " + t.name, Remedy: fmt.Sprintf("allow %s in the program that added the rule", t.within)}
	switch {
	case err != nil:
		return nil, fmt.Errorf("trace a lost datagram: %w", err)
	case at == nil && dropped:
		found.Rule = `a rule outside nftables ("iptables-legacy-save")`
	case at == nil, strings.HasPrefix(at.table, ownTablePrefix):
		return nil, nil
	default:
		found.Rule = at.String()
	}
	return found, nil
}

func getsResponse(conn *net.UDPConn) bool {
	if err := conn.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
		return false
	}
	_, err := conn.Read(make([]byte, dnsHeaderLen))
	return err == nil
}
