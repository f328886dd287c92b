package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"syscall"
)

// maxExternalConns limits a namespace's connections to one external authentication server.
const maxExternalConns = 256

// internalRanges are not private by [netip.Addr.IsPrivate], but clusters, VPNs and clouds use them internally.
var internalRanges = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"), netip.MustParsePrefix("100.64.0.0/10"), netip.MustParsePrefix("192.0.0.0/24"),
	netip.MustParsePrefix("198.18.0.0/15"), netip.MustParsePrefix("240.0.0.0/4"), netip.MustParsePrefix("168.63.129.16/32"),
	netip.MustParsePrefix("64:ff9b::/32"),
}

// externalDialer connects to the authentication servers that tenants name by URL. The proxy is
// on the host's network, so the dialer checks each address after name resolution.
func (s *Server) externalDialer() *net.Dialer {
	return &net.Dialer{Timeout: defaultTimeouts.Connect, Control: func(_, address string, _ syscall.RawConn) error {
		to, err := netip.ParseAddrPort(address)
		if err != nil {
			return err
		}
		own, err := s.isOwnAddress(to.Addr())
		if err != nil {
			return err
		}
		if !own && contains(s.snapshot.Load().settings.ClusterRanges, to.Addr().WithZone("")) {
			return errNotPublic(to)
		}
		return checkExternal(to, own)
	}}
}

func (s *Server) externalTransport(skipVerify bool) *http.Transport {
	return &http.Transport{
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := s.dialExternal(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return newHTTP1Conn(stallConn{Conn: conn, timeout: authTimeout}), nil
		},
		TLSClientConfig: &tls.Config{InsecureSkipVerify: skipVerify}, TLSHandshakeTimeout: defaultTimeouts.Connect,
		MaxConnsPerHost: maxExternalConns, MaxIdleConnsPerHost: maxExternalConns, MaxIdleConns: maxExternalConns, IdleConnTimeout: backendIdle,
		MaxResponseHeaderBytes: maxReplyHeader, DisableCompression: true,
	}
}

// errOwnIngress reports that a name leads to the cluster's ingress. The proxy then serves the
// request itself, because a connection would give it the node's address instead of the client's.
var errOwnIngress = errors.New("the address is that of the ingress")

// checkExternal permits the public addresses that are not the cluster's own.
func checkExternal(to netip.AddrPort, own bool) error {
	switch addr := to.Addr().Unmap().WithZone(""); {
	case own && addr.IsGlobalUnicast() && (to.Port() == 80 || to.Port() == 443):
		return errOwnIngress
	case own, !addr.IsGlobalUnicast(), addr.IsPrivate(), contains(internalRanges, addr):
		return errNotPublic(to)
	}
	return nil
}

func errNotPublic(to netip.AddrPort) error {
	return fmt.Errorf("%s is neither a public address nor the ingress: name a Service instead", to)
}

// isOwnAddress reports whether addr belongs to this node or to the cluster's ingress.
func (s *Server) isOwnAddress(addr netip.Addr) (bool, error) {
	local, err := net.InterfaceAddrs()
	isIngress := slices.Contains(s.snapshot.Load().addresses.Ingress, addr.Unmap())
	equalsAddr := func(a net.Addr) bool { return a.(*net.IPNet).IP.Equal(addr.AsSlice()) }
	return isIngress || slices.ContainsFunc(local, equalsAddr), err
}
