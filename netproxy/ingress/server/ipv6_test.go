package server

import (
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// clientKey returns the address under which the ingress proxy counts a client's connections. A client on the Internet
// (2001:db8::/32 here) has a whole /64 and could evade a limit per address, so its key is the start of that /64.
// Private (fd77::), link-local (fe80::), IPv4 and pod addresses are separate clients, even if the pod range is public.
func TestAPublicIPv6SubnetIsOneClient(t *testing.T) {
	pods := []netip.Prefix{netip.MustParsePrefix("2001:db8:1::/56")}
	for source, want := range map[string]string{
		"2001:db8::1:2": "2001:db8::", "fd77:1::7": "fd77:1::7", "fe80::1": "fe80::1", "192.0.2.1": "192.0.2.1",
		"2001:db8:1::7": "2001:db8:1::7", // a pod
	} {
		if got := clientKey(netip.MustParseAddr(source), pods); got.String() != want {
			t.Errorf("%s is counted as %s, want %s", source, got, want)
		}
	}
}

// rateLimitSubnet returns the addresses that share one request rate limit. Unlike for connections, that is the /64 even
// for a private address. Only a pod is limited alone (/128), because its /64 holds all pods of its node.
func TestPodsDoNotShareARateLimit(t *testing.T) {
	pods := []netip.Prefix{netip.MustParsePrefix("fd77:1::/56")}
	for source, want := range map[string]string{"2001:db8::1:2": "2001:db8::/64", "fd00::7": "fd00::/64", "fd77:1::7": "fd77:1::7/128"} {
		if got := rateLimitSubnet(netip.MustParseAddr(source), pods); got.String() != want {
			t.Errorf("%s is limited as %s, want %s", source, got, want)
		}
	}
}

// An Ingress can name an external authentication server by URL. The proxy connects only to public addresses outside the
// cluster's ranges, so that the URL cannot bypass NetworkPolicies. Both addresses here are public, but the first is a
// pod's. The test calls only the dialer's check, so it connects to nothing.
func TestAPublicPodRangeIsNotExternal(t *testing.T) {
	s := New(Config{Log: slog.New(slog.DiscardHandler)})
	if err := s.Apply(&table.Update{Settings: table.Settings{ClusterRanges: []netip.Prefix{netip.MustParsePrefix("2001:db8:1::/56")}}}, nil); err != nil {
		t.Fatal(err)
	}
	check := s.externalDialer().Control
	if inside, outside := check("tcp6", "[2001:db8:1::7]:443", nil), check("tcp6", "[2001:db8:2::7]:443", nil); inside == nil || outside != nil {
		t.Errorf("a pod: %v; another host: %v; want only the pod rejected as an external authentication server", inside, outside)
	}
}

// Endpoint.Source sets the local address of the proxy's connections to a backend. All of 127.0.0.0/8 is local on Linux,
// and the kernel would choose 127.0.0.1 by default.
func TestAnEndpointIsDialedFromItsSource(t *testing.T) {
	backend, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer backend.Close()
	conn, err := (&endpoint{spec: table.Endpoint{Source: netip.MustParseAddr("127.0.0.9")}}).dialer().Dial("tcp", backend.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if local := conn.LocalAddr().String(); !strings.HasPrefix(local, "127.0.0.9:") {
		t.Errorf("connected from %s; want 127.0.0.9", local)
	}
}
