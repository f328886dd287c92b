package defaults

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/runtime/host"
)

// A node's name and ranges come from the given configuration, else from its last start. Otherwise the ranges are chosen
// to avoid the host's networks. want is "[NAME] POD-CIDR SERVICE-CIDR". The first free /16 is taken. For pods, the
// candidates are 10.244 to 10.247, 172.28, 172.26 and 198.18. For Services, they are 10.96 to 10.99, 172.29, 172.27 and
// 198.19.
func TestApply(t *testing.T) {
	usual := config.Default().PodCIDR + " " + config.Default().ServiceCIDR
	existing := agentdirs.Settings{Node: "old", PodCIDR: "10.244.0.0/16", ServiceCIDR: "10.2.0.0/16"}
	for name, c := range map[string]struct {
		given    config.Config
		last     agentdirs.Settings
		networks string
		want     string
	}{
		"a new node":                     {networks: "192.168.1.7/24", want: usual},
		"a LAN in the pod range":         {networks: "10.244.0.5/24", want: "10.245.0.0/16 10.96.0.0/16"},
		"a route into the Service range": {networks: "10.96.7.0/24", want: "10.244.0.0/16 10.97.0.0/16"},
		"a route around both":            {networks: "10.0.0.0/8 172.28.0.1/16", want: "172.26.0.0/16 172.29.0.0/16"},
		"all private networks":           {networks: "10.0.0.0/8 172.16.0.0/12", want: "198.18.0.0/16 198.19.0.0/16"},
		"no free range":                  {networks: "10.0.0.0/8 172.16.0.0/12 198.18.0.0/15", want: usual},
		"the other range is avoided":     {given: config.Config{ServiceCIDR: "10.245.0.0/20"}, networks: "10.244.0.5/24", want: "10.246.0.0/16 10.245.0.0/20"},
		"an existing node":               {last: existing, networks: "10.244.0.5/24", want: "old 10.244.0.0/16 10.2.0.0/16"},
		"specified values take priority": {given: config.Config{Name: "new", PodCIDR: "10.1.0.0/16"}, last: existing, networks: "10.1.0.5/24", want: "new 10.1.0.0/16 10.2.0.0/16"},
	} {
		apply(&c.given, c.last, func() (all []host.Network, _ error) {
			for _, p := range strings.Fields(c.networks) {
				all = append(all, host.Network{Prefix: netip.MustParsePrefix(p)})
			}
			return all, nil
		})
		if got := strings.TrimSpace(c.given.Name + " " + c.given.PodCIDR + " " + c.given.ServiceCIDR); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
