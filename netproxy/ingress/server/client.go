package server

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// client is the origin of a request: the peer of the connection, or whom a trusted proxy names.
type client struct {
	addr       netip.Addr
	addrHeader []string // the value of X-Forwarded-For and X-Real-Ip
	secure     bool     // it uses HTTPS

	proxied   bool // the peer is a trusted proxy
	forwarded bool // addr is from X-Forwarded-For
}

// trusts reports whether the X-Forwarded headers from an address describe the client.
func (s *snapshot) trusts(addr netip.Addr) bool {
	_, pod := slices.BinarySearchFunc(s.addresses.TrustedPods, addr, netip.Addr.Compare)
	return pod || contains(s.settings.TrustedProxies, addr)
}

// clientOf returns the origin of a request. It reads X-Forwarded-For from the right, because a client can
// write anything to the left of its own address.
func (s *snapshot) clientOf(r *http.Request, p *peer) client {
	c := client{addr: p.addr, addrHeader: p.addrHeader, secure: r.TLS != nil, proxied: s.trusts(p.addr)}
	if !c.proxied {
		return c
	}
	rest := strings.Join(r.Header["X-Forwarded-For"], ",")
	for rest != "" && s.trusts(c.addr) {
		comma := strings.LastIndexByte(rest, ',') // -1 at the leftmost entry
		c.addr = parseForwardedFor(rest[comma+1:])
		c.forwarded = true
		rest = rest[:max(comma, 0)]
	}
	c.addrHeader = []string{c.addr.String()}
	scheme, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Proto"), ",")
	switch strings.ToLower(strings.TrimSpace(scheme)) {
	case "https", "wss":
		c.secure = true
	case "http", "ws":
		c.secure = false
	}
	return c
}

// parseForwardedFor returns 0.0.0.0 for an invalid entry, so that the client does not pass for the proxy.
func parseForwardedFor(entry string) netip.Addr {
	entry = strings.TrimSpace(entry)
	addr, err := netip.ParseAddr(strings.Trim(entry, "[]"))
	if err != nil {
		withPort, err := netip.ParseAddrPort(entry)
		if err != nil {
			return netip.IPv4Unspecified()
		}
		addr = withPort.Addr()
	}
	return addr.Unmap().WithZone("")
}

var schemeHTTP, schemeHTTPS = []string{"http"}, []string{"https"}

// scheme returns the client's scheme as a header value, which must not be modified.
func (c client) scheme() []string {
	if c.secure {
		return schemeHTTPS
	}
	return schemeHTTP
}

// schemeName returns "http" or "https".
func (c client) schemeName() string { return c.scheme()[0] }

// addrText returns addr as text, without allocating.
func (c client) addrText() string { return c.addrHeader[0] }

// forwardedScheme returns the client's scheme, unless an earlier filter has stated another.
func (x *exchange) forwardedScheme() string {
	return cmp.Or(x.header.Get("X-Forwarded-Proto"), x.client.schemeName())
}

// port returns the port to which the client connected, as far as it is known.
func (x *exchange) port() uint16 {
	switch {
	case x.client.secure == (x.r.TLS != nil): // no proxy in front has changed the scheme
		return x.listener.port
	case x.client.secure:
		return 443
	}
	return 80
}
