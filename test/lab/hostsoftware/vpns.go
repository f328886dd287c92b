package hostsoftware

// installWGQuick follows add_default in wg-quick 1.0.20210914, which runs for AllowedIPs = 0.0.0.0/0 or ::/0.
// Its routing rules have no priority, so the kernel puts them before all others except that of the table local.
func installWGQuick(f family) {
	address := f.pick("10.66.0.2", "fd66::2")
	f.addSink("wg0", address)
	f.sh("ip route add default dev wg0 table 51820",
		"ip rule add not fwmark 51820 table 51820",
		"ip rule add table main suppress_prefixlength 0",
		"sysctl -q net.ipv4.conf.all.src_valid_mark=1",
		`nft "table $ip wg-quick-wg0 {
			chain preraw { type filter hook prerouting priority -300; iifname != wg0 $ip daddr `+address+` fib saddr type != local drop; }
			chain premangle { type filter hook prerouting priority -150; meta l4proto udp meta mark set ct mark; }
			chain postmangle { type filter hook postrouting priority -150; meta l4proto udp mark 51820 ct mark set mark; }
		}"`)
}

func removeWGQuick(f family) {
	f.sh("nft delete table $ip wg-quick-wg0", "ip rule delete table 51820", "ip rule delete table main suppress_prefixlength 0")
	f.removeSink("wg0")
}

// installTailscale follows Tailscale 1.80 with --exit-node and --exit-node-allow-lan-access: baseIPRules in
// wgengine/router/router_linux.go, routerConfig in ipn/ipnlocal/local.go, and util/linuxfw/iptables_runner.go.
func installTailscale(f family) {
	const bypass, forwarded = "0x80000/0xff0000", "0x40000/0xff0000"
	address := f.pick("100.64.0.2", "fd7a:115c:a1e0::2")
	f.addSink("tailscale0", address)
	f.sh("ip route add default dev tailscale0 table 52",
		"ip route add throw "+f.lan.Masked().String()+" table 52",
		`for subnet in $(ip route show proto kernel | cut -d' ' -f1 | grep /); do ip route replace throw $subnet table 52; done`,
		"ip rule add priority 5210 fwmark "+bypass+" table main",
		"ip rule add priority 5230 fwmark "+bypass+" table default",
		"ip rule add priority 5250 fwmark "+bypass+" unreachable",
		"ip rule add priority 5270 table 52")
	rules := []string{
		"ts-input -i lo -s " + address + " -j ACCEPT",
		"ts-forward -i tailscale0 -j MARK --set-mark " + forwarded,
		"ts-forward -m mark --mark " + forwarded + " -j ACCEPT",
	}
	if f.is4() {
		f.sh("ip route add throw 127.0.0.0/8 table 52")
		rules = append(rules,
			"ts-input ! -i tailscale0 -s 100.115.92.0/23 -j RETURN",
			"ts-input ! -i tailscale0 -s 100.64.0.0/10 -j DROP",
			"ts-forward -o tailscale0 -s 100.64.0.0/10 -j DROP")
	}
	rules = append(rules, "ts-input -i tailscale0 -j ACCEPT", "ts-forward -o tailscale0 -j ACCEPT")
	f.addChains("filter", []string{"ts-input", "ts-forward"}, rules...)
	f.insert("filter", "INPUT -j ts-input", "FORWARD -j ts-forward")
	f.addChains("nat", []string{"ts-postrouting"}, "ts-postrouting -m mark --mark "+forwarded+" -j MASQUERADE")
	f.insert("nat", "POSTROUTING -j ts-postrouting")
}

func removeTailscale(f family) {
	f.sh("for priority in 5210 5230 5250 5270; do ip rule delete priority $priority; done", "ip route flush table 52")
	f.removeIPTables("ts-", "nat", "filter")
	f.removeSink("tailscale0")
}
