//go:build integration

package conflict_test

import (
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"github.com/vishvananda/netns"

	"github.com/troupe-sh/troupe/internal/thread"
	"github.com/troupe-sh/troupe/netproxy/conflict"
	"github.com/troupe-sh/troupe/netproxy/suite"
	"github.com/troupe-sh/troupe/test/lab/hostsoftware"
)

// node sets up a namespace like a Troupe node, with the links "pod" and "vpn". Routing table 116 is Troupe's, 7 is a
// VPN's, and 8 is empty. None of its rules conflicts with the cluster.
const node = `ip link set lo up
	ip link add pod up arp off type veth peer name vpn; ip link set vpn arp off up
	ip addr add 10.244.0.1 dev lo; ip addr add 10.96.0.10 dev lo scope host; ip addr add fd77:1::1 dev lo nodad
	ip route add 10.244.0.2 dev pod src 10.244.0.1; ip route add fd77:1::2 dev pod
	ip route add unreachable 10.96.0.0/16; ip route add 10.96.0.0/16 dev lo src 10.244.0.1 table 116
	ip rule add priority 32000 iif lo to 10.96.0.0/16 table 116
	ip route add default dev vpn table 7; ip -6 route add default dev vpn table 7
	ip addr add 192.0.2.1/24 dev pod; ip addr add 2001:db8::1/64 dev pod nodad
	ip rule add priority 2 table 8; ip rule add priority 3 fwmark 1 table 7
	`

// Each script adds a routing or firewall rule, as other software on the host would. want is a regular expression for
// the reported "RULE EFFECT; REMEDY", or empty if there is no conflict to report.
func TestFindNamesTheRule(t *testing.T) {
	cluster := conflict.Cluster{
		Pods:      []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16"), netip.MustParsePrefix("fd77:1::/56")},
		Services:  []netip.Prefix{netip.MustParsePrefix("10.96.0.0/16"), {}},
		DNS:       netip.MustParseAddr("10.96.0.10"),
		MeshPort:  51821,
		MeshPeers: []netip.AddrPort{netip.MustParseAddrPort("192.0.2.2:4000"), netip.MustParseAddrPort("[2001:db8::2]:4000")},
	}
	for name, c := range map[string]struct{ script, want string }{
		"no conflict":           {"", ""},
		"a plugin's table":      {"ip route add 10.244.0.0/24 dev vpn table 8", ""},
		"Troupe's own drop":     {"nft 'table ip troupe { chain out { type filter hook output priority 0; drop; }; }'", ""},
		"Troupe's missing rule": {"ip rule delete table 116", ""},
		"an unused pod IP":      {"ip route add 10.244.1.0/24 via 10.244.0.2 dev pod; ip route add unreachable 10.244.1.2", ""},
		"a full tunnel":         {"ip rule add priority 5 not fwmark 9 table 7", "routing rule 5 .* sends traffic for cluster IPs to table 7; exclude 10.96.0.0/16 and 10.244.0.0/16 in .*"},
		"an IPv6 tunnel":        {"ip -6 rule add priority 5 table 7", "routing rule 5 .*ip -6 rule.* for pods to table 7"},
		"a source rule":         {"ip rule add priority 32100 from 10.244.0.0/16 table 7", "routing rule 32100 .* for pods to table 7"},
		"main comes first":      {"ip rule add priority 5 table main suppress_prefixlength 0", "routing rule 5 .* makes cluster IPs unreachable"},
		"a prohibit rule":       {"ip rule add priority 50 to 10.244.0.0/16 prohibit", "routing rule 50 .* makes pods unreachable"},
		"a kill switch": {
			"iptables -A OUTPUT ! -o vpn -m addrtype ! --dst-type LOCAL -j REJECT",
			"the rule with handle 2 .*ip filter OUTPUT.* to pods; allow 10.244.0.0/16 and UDP from port 51821 in .*",
		},
		"a blocked mesh":  {"iptables -A OUTPUT -d 192.0.2.2 -j REJECT", "the rule .* to 192.0.2.2:4000; allow UDP from port 51821 in .*"},
		"an IPv6 peer":    {"ip6tables -A OUTPUT -p udp --dport 4000 -j DROP", "the rule .*ip6 filter OUTPUT.* drops WireGuard's .*"},
		"an allowed mesh": {"iptables -A OUTPUT -p udp --sport 51821 -j ACCEPT; iptables -A OUTPUT -d 192.0.2.2 -j REJECT", ""},
		"an IPv6 policy":  {"ip6tables -P OUTPUT DROP", "the policy .*ip6 filter OUTPUT.* to pods"},
		"a DNS block": {
			"nft 'table inet vpn { chain leaks { udp dport 53 drop; }; chain in { type filter hook input priority 0; jump leaks; }; }'",
			"the rule with handle 3 .*inet vpn leaks.* to the cluster DNS",
		},
		"iptables-legacy": {"iptables-legacy -A OUTPUT -o pod -j DROP", "a rule outside nftables .* to pods"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := hostsoftware.Namespace{T: t, Handle: suite.NewNS(t)}
			h.Exec("sh", "-ec", node+c.script)
			defer h.Exec("nft", "flush ruleset")
			var got []string
			err := thread.Apart(func() error {
				if err := netns.Set(h.Handle); err != nil {
					return err
				}
				all, err := conflict.Find(cluster)
				for _, found := range all {
					got = append(got, found.Rule+" "+found.Effect+"; "+found.Remedy)
				}
				return err
			})
			if err != nil || !regexp.MustCompile("^"+c.want+"(; .*)?$").MatchString(strings.Join(got, "\n")) {
				t.Errorf("got %q, error %v; want %q", got, err, c.want)
			}
			if tables := h.Exec("nft", "list tables"); strings.Contains(tables, "trace") {
				t.Errorf("a table remains:\n%s", tables)
			}
		})
	}
}
