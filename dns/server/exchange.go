package server

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/miekg/dns"
)

const (
	// retransmitInterval is the time after which an unanswered UDP query is sent again.
	retransmitInterval = 1500 * time.Millisecond
	// readBufferSize exceeds udpSize, because some resolvers ignore the size that a query advertises.
	readBufferSize = 4096
)

var errIncomplete = errors.New("the response is truncated or malformed")

// exchange sends query over UDP, and again over TCP if the response is incomplete.
func exchange(ctx context.Context, addr string, query *dns.Msg) (*dns.Msg, error) {
	m, err := exchangeOver(ctx, "udp", addr, query)
	if errors.Is(err, errIncomplete) {
		return exchangeOver(ctx, "tcp", addr, query)
	}
	return m, err
}

// exchangeOver waits for a response until ctx is done. Each call has its own socket, and so a random
// source port (RFC 5452). Retransmissions share that socket, so a late response is still accepted.
func exchangeOver(ctx context.Context, network, addr string, query *dns.Msg) (*dns.Msg, error) {
	client := dns.Client{Net: network, Timeout: forwardTimeout, UDPSize: readBufferSize}
	conn, err := client.DialContext(ctx, addr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	for {
		if network == "udp" {
			_ = conn.SetReadDeadline(time.Now().Add(retransmitInterval)) // fails only if the write fails too
		}
		var m *dns.Msg
		err = conn.WriteMsg(query)
		if err == nil {
			m, err = readResponse(conn, network, query)
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return m, err
		}
	}
}

// readResponse skips all messages that are not a response to query.
func readResponse(conn *dns.Conn, network string, query *dns.Msg) (*dns.Msg, error) {
	for {
		packet, err := conn.ReadMsgHeader(nil)
		if errors.Is(err, dns.ErrShortRead) {
			continue
		}
		if err != nil {
			return nil, err
		}
		m := new(dns.Msg)
		malformed := m.Unpack(packet) != nil // m keeps the sections before the error
		if !isResponseTo(m, query) {
			continue
		}
		overflowed := network == "udp" && len(packet) == readBufferSize
		if m.Truncated || malformed || overflowed {
			return nil, errIncomplete
		}
		return m, nil
	}
}

// isResponseTo matches a response to its query (RFC 5452, section 9.1). Some resolvers omit the
// question from errors and truncated responses.
func isResponseTo(m, query *dns.Msg) bool {
	if !m.Response || m.Id != query.Id {
		return false
	}
	if len(m.Question) == 0 {
		return m.Truncated || isFailure(m)
	}
	got, want := m.Question[0], query.Question[0]
	return got.Qtype == want.Qtype && got.Qclass == want.Qclass && strings.EqualFold(got.Name, want.Name)
}

// isFailure reports whether m has an error code. NXDOMAIN is a valid result.
func isFailure(m *dns.Msg) bool {
	return m.Rcode != dns.RcodeSuccess && m.Rcode != dns.RcodeNameError
}

// isReferral reports whether m is the empty response of a server that does not offer recursion.
func isReferral(m *dns.Msg) bool {
	empty := m.Rcode == dns.RcodeSuccess && len(m.Answer) == 0 && findSOA(m) == nil
	return empty && !m.RecursionAvailable && !m.Authoritative
}
