//go:build linux

package node

import (
	"cmp"
	"net/netip"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// "troupe up" changes the ranges of a running agent. Adding IPv6 needs only a "restart" of the agent, but another IPv4
// range is "fixed": the pods must stop first. want has one word per change, or a part of the error. last has the
// running settings, and "" is an omitted flag. IPv6 must be added to both ranges together. An existing IPv6 range
// cannot change, and omitting it is not a change.
func TestRangeChanges(t *testing.T) {
	ipv4 := agentdirs.Settings{PodCIDR: "10.244.0.0/16", ServiceCIDR: "10.96.0.0/16"}
	dual := ipv4
	dual.PodCIDR6, dual.ServiceCIDR6 = netip.MustParsePrefix("fd77:1::/56"), netip.MustParsePrefix("fd77:2::/112")
	for _, c := range []struct {
		last                 agentdirs.Settings
		pods, services, want string
	}{
		{ipv4, "10.244.0.0/16,fd77:1::/56", "10.96.0.0/16,fd77:2::/112", "restart restart"},
		{ipv4, "10.244.0.0/16,fd77:1::/56", "", "add one to --service-cidr"},
		{ipv4, "10.245.0.0/16,fd77:1::/56", "", "fixed"},
		{dual, "10.244.0.0/16, FD77:1::/56", "10.96.0.0/16", "nothing"},
		{dual, "10.244.0.0/16,fd99::/56", "", "cannot change"},
	} {
		wanted := config.Values{"podCIDR": c.pods, "serviceCIDR": c.services}
		changes, err := rangeChanges(config.Values{}.Changes(wanted), wanted, c.last)
		var got []string
		for _, change := range changes {
			got = append(got, map[bool]string{true: "fixed", false: "restart"}[change.Fixed])
		}
		text := cmp.Or(strings.Join(got, " "), "nothing")
		if err != nil {
			text = err.Error()
		}
		if !strings.Contains(text, c.want) {
			t.Errorf("%q and %q: got %q, want %q", c.pods, c.services, text, c.want)
		}
	}
}
