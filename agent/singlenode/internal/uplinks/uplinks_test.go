package uplinks

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/runtime/host"
)

func TestTheFirstTokenWarnsOfAnotherNetworkCard(t *testing.T) {
	nat := host.Network{Prefix: netip.MustParsePrefix("10.0.2.15/24"), Interface: "eth0", Uplink: true}
	alias := host.Network{Prefix: netip.MustParsePrefix("10.0.2.16/24"), Interface: "eth0", Uplink: true}
	bridge := host.Network{Prefix: netip.MustParsePrefix("172.17.0.1/16"), Interface: "docker0"}
	private := host.Network{Prefix: netip.MustParsePrefix("192.168.56.11/24"), Interface: "eth1", Uplink: true}
	if got := Warnings(nat.Prefix.Addr(), []host.Network{nat, alias, bridge}); got != nil {
		t.Errorf("with one network card: %q", got)
	}
	got := Warnings(nat.Prefix.Addr(), []host.Network{nat, bridge, private})
	if len(got) != 1 || !strings.Contains(got[0], `--advertise 192.168.56.11"`) {
		t.Errorf("with two network cards: %q", got)
	}
}
