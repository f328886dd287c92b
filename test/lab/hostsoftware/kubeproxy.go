package hostsoftware

import (
	"fmt"
	"net/netip"
	"slices"
)

func (f family) services() []Service {
	return slices.DeleteFunc(slices.Clone(f.setup.Services), func(s Service) bool { return s.ClusterIP.Addr().Is4() != f.is4() })
}

func (f family) ranges(all []netip.Prefix) []netip.Prefix {
	return slices.DeleteFunc(slices.Clone(all), func(p netip.Prefix) bool { return p.Addr().Is4() != f.is4() })
}

// installKubeIPTables follows pkg/proxy/iptables/proxier.go of Kubernetes 1.36, with the chains of each Service
// inlined, and without node ports at 127.0.0.1.
func installKubeIPTables(f family) {
	nat := []string{
		"KUBE-MARK-MASQ -j MARK --or-mark 0x4000",
		"KUBE-POSTROUTING -m mark ! --mark 0x4000/0x4000 -j RETURN",
		"KUBE-POSTROUTING -j MARK --xor-mark 0x4000",
		"KUBE-POSTROUTING -j MASQUERADE --random-fully",
	}
	for _, s := range f.services() {
		const masquerade = " -j KUBE-MARK-MASQ"
		translate := " -j DNAT --to-destination " + s.Endpoint.String()
		clusterIP := fmt.Sprintf("KUBE-SERVICES -d %s -p %s --dport %d", s.ClusterIP.Addr(), s.Protocol, s.ClusterIP.Port())
		for _, pods := range f.ranges(f.setup.PodRanges) {
			nat = append(nat, clusterIP+" ! -s "+pods.String()+masquerade)
		}
		nat = append(nat, clusterIP+" -s "+s.Endpoint.Addr().String()+masquerade, clusterIP+translate)
		if s.NodePort != 0 {
			nodePort := fmt.Sprintf("KUBE-NODEPORTS -p %s --dport %d", s.Protocol, s.NodePort)
			nat = append(nat, nodePort+masquerade, nodePort+translate)
		}
	}
	nat = append(nat, "KUBE-SERVICES ! -d "+f.pick("127.0.0.0/8", "::1")+" -m addrtype --dst-type LOCAL -j KUBE-NODEPORTS")
	f.addChains("nat", []string{"KUBE-SERVICES", "KUBE-NODEPORTS", "KUBE-MARK-MASQ", "KUBE-POSTROUTING"}, nat...)
	f.insert("nat", "PREROUTING -j KUBE-SERVICES", "OUTPUT -j KUBE-SERVICES", "POSTROUTING -j KUBE-POSTROUTING")
	f.addChains("filter", []string{"KUBE-FORWARD"},
		"KUBE-FORWARD -m conntrack --ctstate INVALID -j DROP",
		"KUBE-FORWARD -m mark --mark 0x4000/0x4000 -j ACCEPT",
		"KUBE-FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT")
	f.insert("filter", "FORWARD -j KUBE-FORWARD")
}

func removeKubeIPTables(f family) { f.removeIPTables("KUBE-", "nat", "filter") }

// installKubeNFTables follows pkg/proxy/nftables/proxier.go of Kubernetes 1.36, with a rule in place of each map
// element, and with the LAN as --nodeport-addresses.
func installKubeNFTables(f family) {
	script := []string{`nft -f - <<END
		add table $ip kube-proxy
		flush table $ip kube-proxy
		table $ip kube-proxy {
			chain services {}
			chain cluster-ips-check {}
			chain masquerading { mark and 0x4000 != 0 mark set mark xor 0x4000 masquerade fully-random; }
			chain nat-prerouting { type nat hook prerouting priority -100; jump services; }
			chain nat-output { type nat hook output priority -100; jump services; }
			chain nat-postrouting { type nat hook postrouting priority 100; jump masquerading; }
			chain filter-forward { type filter hook forward priority 0; ct state new jump cluster-ips-check; }
			chain filter-output { type filter hook output priority 0; ct state new jump cluster-ips-check; }
		}`}
	add := func(format string, args ...any) {
		script = append(script, "add rule $ip kube-proxy "+fmt.Sprintf(format, args...))
	}
	for _, s := range f.services() {
		for _, pods := range f.ranges(f.setup.PodRanges) {
			add("services $ip daddr %s $ip saddr != %s mark set mark or 0x4000", s.ClusterIP.Addr(), pods)
		}
		add("services $ip daddr %s %s dport %d dnat to %s", s.ClusterIP.Addr(), s.Protocol, s.ClusterIP.Port(), s.Endpoint)
		if s.NodePort != 0 {
			add("services $ip daddr %s %s dport %d mark set mark or 0x4000 dnat to %s", f.lan.Addr(), s.Protocol, s.NodePort, s.Endpoint)
		}
		add("masquerading ct status dnat $ip saddr %s $ip daddr %[1]s masquerade fully-random", s.Endpoint.Addr())
		add("cluster-ips-check $ip daddr %s reject", s.ClusterIP.Addr())
	}
	for _, services := range f.ranges(f.setup.ServiceRanges) {
		add("cluster-ips-check $ip daddr %s drop", services)
	}
	f.sh(append(script, "END")...)
}

func removeKubeNFTables(f family) { f.sh("nft delete table $ip kube-proxy") }
