//go:build integration

package firewall_test

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/vishvananda/netns"

	"github.com/troupe-sh/troupe/internal/thread"
	"github.com/troupe-sh/troupe/netproxy/firewall"
	"github.com/troupe-sh/troupe/netproxy/suite"
	"github.com/troupe-sh/troupe/test/lab/hostsoftware"
)

// RangeDrops reports a forwarding rule only if it certainly drops a whole pod range: it has no other condition, and no
// earlier rule may accept the traffic. want is "FAMILY TABLE CHAIN RANGE", or empty for no report.
func TestRangeDropsAreCertain(t *testing.T) {
	const add, private = "iptables -A FORWARD ", "-d 10.0.0.0/8 -j DROP"
	const inForward = "ip filter FORWARD 10.244.0.0/16"
	for name, c := range map[string]struct{ script, want string }{
		"a destination":        {add + private, inForward},
		"a masked source":      {add + "-s 10.240.0.0/12 -m comment --comment lan -j REJECT", inForward},
		"a called chain":       {"iptables -N USER; iptables -A USER " + private + ";" + add + "-j USER", "ip filter USER 10.244.0.0/16"},
		"after a return":       {"iptables -N USER; iptables -A USER -j RETURN;" + add + "-j USER;" + add + private, inForward},
		"IPv6":                 {"nft 'table inet t { chain c { type filter hook forward priority 0; ip6 daddr fc00::/7 drop; }; }'", "inet t c fd77:1::/56"},
		"an exception":         {add + "-s 10.244.0.0/16 -j ACCEPT;" + add + private, ""},
		"a possible exception": {add + "-i pod+ -j ACCEPT;" + add + private, ""},
		"another range":        {add + "-d 192.168.0.0/16 -j DROP", ""},
		"some pods":            {add + "-d 10.244.0.0/24 -j DROP", ""},
		"a negation":           {add + "! " + private, ""},
		"an interface":         {add + "-o eth0 " + private, ""},
		"a match":              {add + "-m conntrack --ctstate INVALID " + private, ""},
		"a default denial":     {add + "-j DROP", ""},
		"another hook":         {"iptables -A INPUT " + private, ""},
	} {
		t.Run(name, func(t *testing.T) {
			h := hostsoftware.Namespace{T: t, Handle: suite.NewNS(t)}
			h.Exec("sh", "-ec", c.script)
			defer h.Exec("nft", "flush ruleset")
			got := ""
			err := thread.Apart(func() error {
				if err := netns.Set(h.Handle); err != nil {
					return err
				}
				all, err := firewall.RangeDrops(netip.MustParsePrefix("10.244.0.0/16"), netip.MustParsePrefix("fd77:1::/56"), netip.Prefix{})
				for _, d := range all {
					got += fmt.Sprintf("%s %s %s", d.Table, d.Chain, d.Pods)
				}
				return err
			})
			if err != nil || got != c.want {
				t.Errorf("got %q, error %v; want %q", got, err, c.want)
			}
		})
	}
}
