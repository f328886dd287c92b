// Package hostsoftware installs the firewall rules and routes of programs that often share a host with Troupe.
// It runs the real portmap plugin. For the other programs, each function names the source that it follows.
package hostsoftware

import (
	"net/netip"
	"strings"
)

// Host runs a command in a network namespace, and fails the test if the command fails. A *lab.Host is a Host.
type Host interface {
	Exec(name string, args ...string) string
}

// Setup describes a host and its cluster to a [Program].
type Setup struct {
	// LAN has the host's addresses with their prefix lengths, one for each IP family that gets rules.
	LAN []netip.Prefix

	// Only Service proxies use the remaining fields, which can have both families.
	PodRanges, ServiceRanges []netip.Prefix
	Services                 []Service
}

// Service is one port of a Service in one family, with one endpoint.
type Service struct {
	Protocol  string // "tcp" or "udp"
	ClusterIP netip.AddrPort
	NodePort  uint16 // 0 for none
	Endpoint  netip.AddrPort
}

// Program is another program on a host.
type Program struct {
	Name string
	// ServiceProxy means that the agent must run with --service-rules=false. Call Install again when
	// [Setup.Services] changes.
	ServiceProxy bool
	// Tunnel is the interface that gets a VPN's default route. It discards all packets.
	Tunnel string

	install, remove func(family)
}

// The programs. Docker and Portmap publish port 53 on all addresses, for a container that never responds.
var (
	Docker            = Program{Name: "docker", install: installDocker, remove: removeDocker}
	Portmap           = Program{Name: "portmap", install: installPortmap, remove: removePortmap}
	WGQuick           = Program{Name: "wg-quick", Tunnel: "wg0", install: installWGQuick, remove: removeWGQuick}
	Tailscale         = Program{Name: "tailscale", Tunnel: "tailscale0", install: installTailscale, remove: removeTailscale}
	KubeProxyIPTables = Program{Name: "kube-proxy-iptables", ServiceProxy: true, install: installKubeIPTables, remove: removeKubeIPTables}
	KubeProxyNFTables = Program{Name: "kube-proxy-nftables", ServiceProxy: true, install: installKubeNFTables, remove: removeKubeNFTables}

	All = []Program{Docker, Portmap, WGQuick, Tailscale, KubeProxyIPTables, KubeProxyNFTables}
)

// Install adds the program's interfaces, rules and routes to h.
func (p Program) Install(h Host, s Setup) {
	for _, lan := range s.LAN {
		p.install(family{h, s, lan})
	}
}

// Remove undoes Install. Call it before a lab host is removed, which reports leftovers as leaks.
func (p Program) Remove(h Host, s Setup) {
	for _, lan := range s.LAN {
		p.remove(family{h, s, lan})
	}
}

// family is a host in one IP family.
type family struct {
	host  Host
	setup Setup
	lan   netip.Prefix
}

func (f family) is4() bool { return f.lan.Addr().Is4() }

func (f family) pick(v4, v6 string) string {
	if f.is4() {
		return v4
	}
	return v6
}

// sh runs a script in which ip and iptables apply to f, and $ip is f's name in nftables.
func (f family) sh(lines ...string) {
	prelude := f.pick(`ip=ip`, `ip=ip6; ip() { command ip -6 "$@"; }; iptables() { ip6tables "$@"; }`)
	f.host.Exec("sh", "-ec", prelude+"\n"+strings.Join(lines, "\n"))
}

// addSink adds an address to an interface that discards all packets, which it creates if necessary.
// The interface is a veth pair, because not every kernel has dummy links.
func (f family) addSink(name, address string) {
	f.sh("link="+name,
		`ip link show $link >/dev/null 2>&1 || ip link add $link type veth peer name $link-end`,
		`ip link set $link arp off up; ip link set $link-end up`,
		"ip address add "+address+" dev $link"+f.pick("", " nodad"))
}

func (f family) removeSink(name string) {
	f.sh("link="+name, `if ip link show $link >/dev/null 2>&1; then ip link delete $link; fi`)
}
