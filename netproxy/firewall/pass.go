package firewall

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/netip"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// This file defines the allow rules that Troupe adds to a host firewall, and the comments that identify them.

// connMatch is a condition on a packet's conntrack entry.
type connMatch uint8

const (
	connAny         connMatch = iota
	connEstablished           // established or related
	connDNAT                  // this node has translated its destination
	connService               // marked as a connection to a Service
)

// serviceMark and serviceMarkMask match both conntrack marks of Service connections, ruleset.Plain and
// ruleset.Masked (masqueraded): the mask leaves out the bits in which the two differ.
const (
	serviceMark     = ruleset.Plain & ruleset.Masked
	serviceMarkMask = ^(ruleset.Plain ^ ruleset.Masked) & ruleset.TagMask
)

// allowRule accepts the packets that match all of its conditions.
type allowRule struct {
	family   clusternet.Family
	from, to netip.Prefix
	proto    uint8 // 0: any; TCP and UDP need a port
	port     uint16
	conn     connMatch
	ingress  bool // it opens a port of the ingress proxy, for IPv4 and IPv6
	agent    bool // it has a port or an address that only the running agent knows
}

// allowRules returns the rules for a hook of a table that filters the given families.
func allowRules(h hook, p netproxy.Passage, families ...clusternet.Family) (all []allowRule) {
	for _, f := range families {
		for _, one := range podRules(h, p, f) {
			one.family = f
			all = append(all, one)
		}
	}
	if h == input {
		for _, port := range p.Ingress {
			all = append(all, allowRule{proto: ruleset.TCP, port: port, ingress: true})
		}
	}
	return all
}

// podRules returns the rules for the pod network of one family. External clients reach a pod only through
// a Service or a host port, and pods reach only the host's ports that the cluster needs. The rules match
// addresses and not interfaces, so they also hold for a CNI plugin that allocates from the pod range.
func podRules(h hook, p netproxy.Passage, f clusternet.Family) []allowRule {
	pods := clusternet.Select(f, p.Pods, p.Pods6)
	switch {
	case !pods.IsValid():
		return nil
	case h == forward:
		all := []allowRule{{from: pods}, {to: pods, conn: connEstablished}, {to: pods, conn: connDNAT}, {conn: connService}}
		for _, node := range p.Nodes {
			if f.Has(node) {
				all = append(all, allowRule{from: netip.PrefixFrom(node, node.BitLen()), to: pods, agent: true})
			}
		}
		return all
	case h == output:
		return []allowRule{{to: pods}, {conn: connService}}
	}
	// The input hook: traffic to the host itself. Other nodes probe their routes at pathset.Port.
	all := []allowRule{{from: pods, conn: connEstablished}, {conn: connService}, {from: pods, proto: ruleset.TCP, port: pathset.Port}}
	if f.Has(p.DNS) {
		dns := netip.PrefixFrom(p.DNS, p.DNS.BitLen())
		all = append(all, allowRule{from: pods, to: dns, proto: ruleset.UDP, port: 53}, allowRule{from: pods, to: dns, proto: ruleset.TCP, port: 53})
	}
	if p.Kubelet != 0 {
		all = append(all, allowRule{from: pods, proto: ruleset.TCP, port: p.Kubelet, agent: true})
	}
	if f == clusternet.IPv6 { // unlike ARP, neighbour discovery passes the firewall
		return append(all, allowRule{from: pods, proto: unix.IPPROTO_ICMPV6})
	}
	if p.Mesh != 0 { // with WireGuard, agents connect from the IPv4 pod network to the TLS port p.Mesh and the next port
		all = append(all,
			allowRule{from: pods, proto: ruleset.TCP, port: p.Mesh, agent: true}, allowRule{from: pods, proto: ruleset.TCP, port: p.Mesh + 1, agent: true},
			allowRule{from: pods, proto: ruleset.UDP, port: mesh.ProbePort, agent: true}, allowRule{from: pods, proto: unix.IPPROTO_ICMP, agent: true})
	}
	return all
}

// args returns the rule's matches as iptables arguments.
func (p allowRule) args() string {
	var b strings.Builder
	if p.from.IsValid() {
		fmt.Fprintf(&b, "-s %v ", p.from)
	}
	if p.to.IsValid() {
		fmt.Fprintf(&b, "-d %v ", p.to)
	}
	switch p.proto {
	case ruleset.TCP:
		fmt.Fprintf(&b, "-p tcp -m tcp --dport %d ", p.port)
	case unix.IPPROTO_ICMP:
		b.WriteString("-p icmp ")
	case unix.IPPROTO_ICMPV6:
		b.WriteString("-p ipv6-icmp ")
	case ruleset.UDP:
		fmt.Fprintf(&b, "-p udp -m udp --dport %d ", p.port)
	}
	switch p.conn {
	case connEstablished:
		b.WriteString("-m conntrack --ctstate RELATED,ESTABLISHED ")
	case connDNAT:
		b.WriteString("-m conntrack --ctstate DNAT ")
	case connService:
		fmt.Fprintf(&b, "-m connmark --mark %#x/%#x ", serviceMark, serviceMarkMask)
	}
	return b.String()
}

// tagPrefix starts the comment of each of Troupe's rules. iptables prints such comments without quotes.
const tagPrefix = "troupe-"

// agentPrefix begins the comments of the rules for the kubelet API, the mesh and other nodes. Only the running agent
// knows them, so a dry run recognizes these rules by the prefix and leaves them out of its comparison.
const agentPrefix = tagPrefix + "kubelet-"

func isAgentRule(r rule) bool { return strings.HasPrefix(r.tag, agentPrefix) }

// tag returns the comment that identifies the rule in a firewall.
func (p allowRule) tag() string {
	sum := sha256.Sum256([]byte(p.args()))
	if p.agent {
		return agentPrefix + hex.EncodeToString(sum[:4])
	}
	if p.ingress { // "ip46-" changes the tag, so that IPv4-only rules of earlier versions are replaced
		return ingressPrefix + "ip46-" + hex.EncodeToString(sum[:4])
	}
	return tagPrefix + hex.EncodeToString(sum[:4])
}

func tags(all []allowRule) (out []string) {
	for _, p := range all {
		out = append(out, p.tag())
	}
	return out
}

// tagOf returns comment if it marks one of Troupe's rules, and "" otherwise.
func tagOf(comment string) string {
	if strings.HasPrefix(comment, tagPrefix) {
		return comment
	}
	return ""
}
