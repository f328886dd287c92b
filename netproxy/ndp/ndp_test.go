package ndp_test

import (
	"net"
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/net/bpf"

	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/netproxy/ndp"
)

var (
	mac     = net.HardwareAddr{2, 0, 0, 0, 0, 1}
	own     = netip.MustParseAddr("fd00::2")
	address = netip.MustParseAddr("fd00::12:3456")
)

// A claim announces that a node holds a floating address, a virtual IP that moves between nodes. It is a neighbor
// advertisement to all nodes. Generation 0 is a query: a solicitation, which changes no neighbor's cache. The expected
// MAC addresses are those of the address's solicited-node multicast group and of the all-nodes group.
func TestClaims(t *testing.T) {
	filter, err := bpf.NewVM(ndp.Filter)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		generation uint64
		to         string
		advertised netip.Addr
	}{{0, "33:33:ff:12:34:56", netip.Addr{}}, {1 << 40, "33:33:00:00:00:01", address}} {
		claim := floating.Claim{Address: address, Generation: c.generation}
		packet, to, err := ndp.EncodeClaim(mac, own, claim)
		if err != nil || to.String() != c.to {
			t.Fatalf("%v goes to %s, error %v; want %s", claim, to, err, c.to)
		}
		if advertised, got := ndp.Decode(append(packet, 0, 0)); advertised != c.advertised || got != claim {
			t.Errorf("%v: decoded %s and %v, want %s and the same claim", claim, advertised, got, c.advertised)
		}
		if n, _ := filter.Run(packet); n < len(packet) {
			t.Errorf("the filter drops %v", claim)
		}
		for n := range packet {
			if _, got := ndp.Decode(packet[:n]); got.Address.IsValid() {
				t.Errorf("the first %d bytes gave %v; want no claim", n, got)
			}
		}
		// One changed byte invalidates the packet: the next header (offset 6), the hop limit (7), the ICMPv6 type (40)
		// or the first option's length (65). filtered means that the socket's BPF filter already drops it.
		for name, change := range map[string]struct {
			at       int
			value    byte
			filtered bool
		}{"TCP": {6, 6, true}, "an echo request": {40, 128, true}, "a routed packet": {7, 254, false}, "an empty option": {65, 0, false}, "an overlong option": {65, 255, false}} {
			changed := slices.Clone(packet)
			changed[change.at] = change.value
			n, _ := filter.Run(changed)
			if _, got := ndp.Decode(changed); got.Address.IsValid() || (n == 0) != change.filtered {
				t.Errorf("%s gave %v, and the filter passed %d bytes", name, got, n)
			}
		}
	}
}

func TestARequestAdvertisesAndClaimsNothing(t *testing.T) {
	packet, _, err := ndp.EncodeRequest(mac, own, address)
	if advertised, claim := ndp.Decode(packet); err != nil || advertised.IsValid() || claim.Address.IsValid() {
		t.Errorf("decoded %s and %v, error %v; want no address and no claim", advertised, claim, err)
	}
}
