package member

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/runtime/host"
)

// A join is not retried if every server's address is the host's own, as with Vagrant's NAT interface.
func TestAFailedJoinNamesAdvertise(t *testing.T) {
	local := []host.Network{{Prefix: netip.MustParsePrefix("10.0.2.15/24")}, {Prefix: netip.MustParsePrefix("192.168.56.12/24")}}
	for servers, permanent := range map[string]bool{"10.0.2.15:7420": true, "10.0.2.16:7420": false, "10.0.2.15:7420 192.168.56.11:7420": false} {
		err := adviseOnServerAddresses(errors.New("connection refused"), strings.Fields(servers), local)
		if !strings.Contains(err.Error(), "--advertise") || errors.Is(err, join.ErrHost) != permanent {
			t.Errorf("%s: got %v, want permanent=%t", servers, err, permanent)
		}
	}
	if err := adviseOnServerAddresses(join.ErrRefused, []string{"10.0.2.16:7420"}, local); strings.Contains(err.Error(), "--advertise") {
		t.Errorf("a server has responded, but: %v", err)
	}
}
