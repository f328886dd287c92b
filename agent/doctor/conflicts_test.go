//go:build integration

package doctor

import (
	"net/netip"
	"testing"

	"github.com/vishvananda/netns"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/thread"
	"github.com/troupe-sh/troupe/netproxy/conflict"
	"github.com/troupe-sh/troupe/netproxy/suite"
	"github.com/troupe-sh/troupe/test/lab/hostsoftware"
)

// The host drops forwarded packets for 10.0.0.0/8, which includes the cluster's pod range. That is harmless if a CNI
// plugin gives pods addresses from another range.
func TestAForwardRuleIsReportedOnlyForARangeThatPodsUse(t *testing.T) {
	const host = "ip link set lo up; ip link add cni0 up type veth peer name pod; ip link set pod up; iptables -A FORWARD -d 10.0.0.0/8 -j DROP;"
	for name, c := range map[string]struct {
		cni    bool
		script string
		want   int
	}{
		"the built-in network":            {false, "", 1},
		"a plugin in the cluster's range": {true, "ip addr add 10.244.0.1/24 dev cni0; ip route add 10.244.1.0/24 via 10.244.0.9", 1},
		"a plugin with its own range":     {true, "ip addr add 192.168.0.1/24 dev cni0; ip route add default via 192.168.0.9", 0},
	} {
		t.Run(name, func(t *testing.T) {
			h := hostsoftware.Namespace{T: t, Handle: suite.NewNS(t)}
			h.Exec("sh", "-ec", host+c.script)
			defer h.Exec("nft", "flush ruleset")
			s := Subject{
				Dirs: agentdirs.Dirs{Data: t.TempDir(), Run: t.TempDir()}, Network: clusternet.Options{CNI: c.cni},
				PodCIDR: netip.MustParsePrefix("10.244.0.0/16"), Services: netip.MustParsePrefix("10.96.0.0/16"),
			}
			var got []conflict.Conflict
			err := thread.Apart(func() (err error) {
				if err = netns.Set(h.Handle); err == nil {
					got, err = Machine{}.RuleConflicts(s)
				}
				return err
			})
			if err != nil || len(got) != c.want {
				t.Errorf("got %+v, error %v; want %d conflicts", got, err, c.want)
			}
		})
	}
}
