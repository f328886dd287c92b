package host

import (
	"net"
	"net/netip"
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/api"
)

func endpoints(texts ...string) (all []netip.AddrPort) {
	for _, text := range texts {
		all = append(all, netip.MustParseAddrPort(text))
	}
	return all
}

func TestSocketsFindsListeners(t *testing.T) {
	tcp, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()
	client, err := net.Dial("tcp4", tcp.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for name, list := range map[string]func() ([]netip.AddrPort, error){
		"sock_diag": tcpListeners,
		"/proc":     func() ([]netip.AddrPort, error) { return sockets("tcp", tcpListen) },
	} {
		found, err := list()
		if err != nil || !slices.Contains(found, netip.MustParseAddrPort(tcp.Addr().String())) {
			t.Errorf("%s: listener %s is not among %v: %v", name, tcp.Addr(), found, err)
		}
		if slices.Contains(found, netip.MustParseAddrPort(client.LocalAddr().String())) {
			t.Errorf("%s: client %s counts as a listener", name, client.LocalAddr())
		}
	}
}

// A Service's external IP could take over a host process's port, such as SSH's, so the node reserves those ports.
// Behind NAT, a port of the private address is also reserved at the public one. This node has only IPv4. So [::] counts
// as 0.0.0.0, and the IPv6, loopback and cluster IP listeners are dropped.
func TestOnlyWhatAServiceCouldTakeIsReserved(t *testing.T) {
	r := Reservations{
		Ranges: api.Ranges{Services: netip.MustParsePrefix("10.96.0.0/16")},
		Public: netip.MustParseAddr("203.0.113.5"), Private: netip.MustParseAddr("192.0.2.1"),
	}
	got := r.claimableEndpoints(endpoints("192.0.2.1:80", "[::]:22", "0.0.0.0:22", "127.0.0.1:25", "10.96.0.10:53", "[::ffff:192.0.2.2]:443", "[2001:db8::1]:81"))
	if want := endpoints("0.0.0.0:22", "192.0.2.1:80", "203.0.113.5:80", "192.0.2.2:443"); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// UDP clients look like servers, and each would cause writes of the Node. After the first scan, a socket counts only
// once two consecutive scans have seen it.
func TestShortLivedUDPSocketsAreNotReserved(t *testing.T) {
	var r Reservations
	for i, scan := range []struct{ open, want []netip.AddrPort }{
		{endpoints("0.0.0.0:123"), endpoints("0.0.0.0:123")},
		{endpoints("0.0.0.0:123", "0.0.0.0:40000", "0.0.0.0:51820"), endpoints("0.0.0.0:123")},
		{endpoints("0.0.0.0:51820"), endpoints("0.0.0.0:51820")},
	} {
		if got := r.dropTransientUDP(scan.open); !slices.Equal(got, scan.want) {
			t.Errorf("scan %d: got %v, want %v", i, got, scan.want)
		}
	}
}
