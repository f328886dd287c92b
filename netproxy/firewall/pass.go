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

// connection is what a packet's connection has to be.
type connection uint8

const (
	anyone     connection = iota
	known                 // it was let through before
	translated            // a rule of this machine leads it to a pod
	served                // it is one to a service
)

// A connection's mark when it is one to a service: see ruleset.
const (
	mark     = ruleset.Plain & ruleset.Masked
	markMask = ^(ruleset.Plain ^ ruleset.Masked) & ruleset.TagMask
)

// pass admits packets for which all of it is true.
type pass struct {
	family   clusternet.Family
	from, to netip.Prefix
	proto    uint8 // 0: any; TCP and UDP need a port
	port     uint16
	of       connection
	ingress  bool // it opens a port of the ingress proxy, for IPv4 and IPv6
	agent    bool // it lets the pod network reach a port that only the running agent knows
}

// passes returns the rules for a hook of a table that filters the given families.
func passes(h hook, p netproxy.Passage, families ...clusternet.Family) (all []pass) {
	for _, f := range families {
		for _, one := range podPasses(h, p, f) {
			one.family = f
			all = append(all, one)
		}
	}
	if h == input {
		for _, port := range p.Ingress {
			all = append(all, pass{proto: ruleset.TCP, port: port, ingress: true})
		}
	}
	return all
}

// podPasses returns the rules for the pod network of one family. External clients reach a pod only through
// a Service or a host port, and pods reach only the host's ports that the cluster needs. The rules match
// addresses and not interfaces, so they also hold for a CNI plugin that allocates from the pod range.
func podPasses(h hook, p netproxy.Passage, f clusternet.Family) []pass {
	pods := clusternet.Select(f, p.Pods, p.Pods6)
	switch {
	case !pods.IsValid():
		return nil
	case h == forward:
		return []pass{{from: pods}, {to: pods, of: known}, {to: pods, of: translated}, {of: served}}
	case h == output:
		return []pass{{to: pods}, {of: served}}
	}
	all := []pass{{from: pods, of: known}, {of: served}, {from: pods, proto: ruleset.TCP, port: pathset.Port}}
	if f.Has(p.DNS) {
		dns := netip.PrefixFrom(p.DNS, p.DNS.BitLen())
		all = append(all, pass{from: pods, to: dns, proto: ruleset.UDP, port: 53}, pass{from: pods, to: dns, proto: ruleset.TCP, port: 53})
	}
	if p.Kubelet != 0 {
		all = append(all, pass{from: pods, proto: ruleset.TCP, port: p.Kubelet, agent: true})
	}
	if f == clusternet.IPv6 { // unlike ARP, neighbour discovery passes the firewall
		return append(all, pass{from: pods, proto: unix.IPPROTO_ICMPV6})
	}
	if p.Mesh != 0 { // agents connect to each other over IPv4
		all = append(all,
			pass{from: pods, proto: ruleset.TCP, port: p.Mesh, agent: true}, pass{from: pods, proto: ruleset.TCP, port: p.Mesh + 1, agent: true},
			pass{from: pods, proto: ruleset.UDP, port: mesh.ProbePort, agent: true}, pass{from: pods, proto: unix.IPPROTO_ICMP, agent: true})
	}
	return all
}

// args are a pass in the words of iptables, without its comment.
func (p pass) args() string {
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
	switch p.of {
	case known:
		b.WriteString("-m conntrack --ctstate RELATED,ESTABLISHED ")
	case translated:
		b.WriteString("-m conntrack --ctstate DNAT ")
	case served:
		fmt.Fprintf(&b, "-m connmark --mark %#x/%#x ", mark, markMask)
	}
	return b.String()
}

// prefix begins the comment that each of our rules has. iptables prints it without
// quotes.
const prefix = "troupe-"

// agentPrefix begins the comments of the rules for the kubelet API and the mesh.
const agentPrefix = prefix + "kubelet-"

func isAgentRule(r rule) bool { return strings.HasPrefix(r.tag, agentPrefix) }

// tag is the comment by which a pass is known again.
func (p pass) tag() string {
	sum := sha256.Sum256([]byte(p.args()))
	if p.agent {
		return agentPrefix + hex.EncodeToString(sum[:4])
	}
	if p.ingress { // a rule without this infix covers only IPv4, and is replaced
		return ingressPrefix + "ip46-" + hex.EncodeToString(sum[:4])
	}
	return prefix + hex.EncodeToString(sum[:4])
}

func tags(all []pass) (out []string) {
	for _, p := range all {
		out = append(out, p.tag())
	}
	return out
}

// tagOf is a comment if it is one of ours.
func tagOf(comment string) string {
	if strings.HasPrefix(comment, prefix) {
		return comment
	}
	return ""
}
