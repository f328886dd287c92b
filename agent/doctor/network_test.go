package doctor

import (
	"context"
	"net/netip"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/runtime/host"
)

func TestChecksOfDualStackAndCNI(t *testing.T) {
	const conf = `{"plugins": [{"type": "bridge", "ipam": {"type": "host-local"}}]}`
	network := func(prefix string, routed, uplink bool) host.Network {
		return host.Network{Prefix: netip.MustParsePrefix(prefix), Routed: routed, Uplink: uplink}
	}
	for name, c := range map[string]struct {
		check    func(context.Context, *examination) Finding
		cni      bool
		files    map[string]string
		networks []host.Network
		status   Status
		found    string
	}{
		"an IPv6 overlap":       {check: addresses, networks: []host.Network{network("fd77:1:0:5::1/64", false, false)}, status: Fail, found: "pod range fd77:1::/56"},
		"a plugin's own routes": {check: addresses, cni: true, networks: []host.Network{network("10.244.0.1/24", false, false), network("10.244.1.0/24", true, false), network("fd77:1:0:1::/64", true, false)}, status: OK},
		"a LAN despite CNI":     {check: addresses, cni: true, networks: []host.Network{network("10.244.0.1/24", false, true)}, status: Fail, found: "10.244.0.1/24"},
		"no configuration":      {check: cniPlugins, cni: true, files: map[string]string{"/net.d/README": ""}, status: Warn, found: "no CNI configuration in /net.d"},
		"an invalid one":        {check: cniPlugins, cni: true, files: map[string]string{"/net.d/1.conf": "{", "/net.d/2.conflist": conf}, status: Fail, found: "/net.d/1.conf is not"},
		"a missing plugin":      {check: cniPlugins, cni: true, files: map[string]string{"/net.d/1.conflist": conf, "/b/bridge": ""}, status: Fail, found: "/a:/b: host-local"},
		"all plugins":           {check: cniPlugins, cni: true, files: map[string]string{"/net.d/1.conflist": conf, "/b/bridge": "", "/a/host-local": ""}, status: OK},
		"IPv6 is disabled":      {check: ipv6, files: map[string]string{"/proc/sys/net/ipv6/conf/lo/disable_ipv6": "1\n"}, status: Fail, found: "sysctl"},
		"IPv6 is enabled":       {check: ipv6, files: map[string]string{"/proc/sys/net/ipv6/conf/lo/disable_ipv6": "0\n"}, status: OK},
	} {
		probe, s := &fit{files: c.files}, Subject{CNIConfDir: "/net.d", CNIBinDir: "/a:/b"}
		s.SetRanges("10.244.0.0/16,fd77:1::/56", "10.96.0.0/16, fd77:2::/112")
		s.Network.CNI = c.cni
		for _, n := range c.networks {
			if n.Prefix.Addr().Is4() {
				probe.networks = append(probe.networks, n)
			} else {
				probe.networks6 = append(probe.networks6, n)
			}
		}
		if f := c.check(t.Context(), &examination{Probe: probe, Subject: s}); f.Status != c.status || !strings.Contains(f.Found, c.found) {
			t.Errorf("%s: %+v", name, f)
		}
	}
}
