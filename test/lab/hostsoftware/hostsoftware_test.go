//go:build integration

package hostsoftware_test

import (
	"net/netip"
	"testing"

	"github.com/troupe-sh/troupe/netproxy/suite"
	"github.com/troupe-sh/troupe/test/lab/hostsoftware"
)

// Each program imitates the firewall rules and routes of software such as Docker or a VPN. Other tests install
// them one after another on the same host, so Remove must leave no trace.
func TestRemoveUndoesInstall(t *testing.T) {
	both := func(v4, v6 string) []netip.Prefix {
		return []netip.Prefix{netip.MustParsePrefix(v4), netip.MustParsePrefix(v6)}
	}
	addrPort := netip.MustParseAddrPort
	setup := hostsoftware.Setup{
		LAN:       both("192.168.77.2/24", "fd77:77::2/64"),
		PodRanges: both("10.244.0.0/16", "fd77:1::/56"), ServiceRanges: both("10.96.0.0/16", "fd77:2::/112"),
		Services: []hostsoftware.Service{
			{Protocol: "tcp", ClusterIP: addrPort("10.96.0.5:80"), NodePort: 30080, Endpoint: addrPort("10.244.0.2:8080")},
			{Protocol: "udp", ClusterIP: addrPort("[fd77:2::5]:80"), NodePort: 30080, Endpoint: addrPort("[fd77:1::2]:8080")},
		},
	}
	for _, p := range hostsoftware.All {
		t.Run(p.Name, func(t *testing.T) {
			t.Parallel()
			h := hostsoftware.Namespace{T: t, Handle: suite.NewNS(t)}
			h.Exec("ip", "link", "set", "lo", "up")
			state := func() string {
				return h.Exec("sh", "-ec", "nft list ruleset; ip link; ip rule; ip -6 rule; ip route show table all")
			}
			before := state()
			p.Install(h, setup)
			// An imitation of kube-proxy is installed again whenever Services change.
			if p.ServiceProxy {
				p.Install(h, setup)
			}
			if state() == before {
				t.Error("Install changed nothing")
			}
			p.Remove(h, setup)
			if after := state(); after != before {
				t.Errorf("after Remove:\n%s\nwant:\n%s", after, before)
			}
		})
	}
}
