package nft

import (
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/container"
)

// When a host port moves to another pod, conntrack would keep sending UDP and SCTP flows to the previous one. Only
// those entries are stale. A conntrack mark shows that a flow belongs to a Service. In each case, to is the flow's
// original destination, and backend its destination after NAT.
func TestStaleHostFlows(t *testing.T) {
	const node, dns, previousPod, pod = "192.0.2.1", "10.96.0.10", "10.64.0.2", "10.64.0.3"
	var ports []container.HostPort
	for protocol := range protocols {
		ports = append(ports, container.HostPort{Protocol: protocol, HostPort: 53, ContainerPort: 80})
	}
	filter := staleHostFlows{
		desired: container.Published{Addr: netip.MustParseAddr(pod), Ports: ports, DNS: netip.MustParseAddr(dns)},
		local:   map[ruleset.Addr]bool{{192, 0, 2, 1}: true, {10, 96, 0, 10}: true},
	}
	for name, c := range map[string]struct {
		proto       uint8
		to, backend string
		mark        uint32
		stale       bool
	}{
		"UDP to the previous pod":  {ruleset.UDP, node, previousPod, 0, true},
		"SCTP to the previous pod": {ruleset.SCTP, node, previousPod, 0, true},
		"SCTP to the current pod":  {ruleset.SCTP, node, pod, 0, false},
		"TCP":                      {ruleset.TCP, node, previousPod, 0, false},
		"cluster DNS":              {ruleset.UDP, dns, dns, 0, false},
		"a Service":                {ruleset.UDP, node, previousPod, ruleset.Masked, false},
		"another host":             {ruleset.UDP, "192.0.2.9", "192.0.2.9", 0, false},
	} {
		entry := &netlink.ConntrackFlow{
			Forward: netlink.IPTuple{Protocol: c.proto, DstIP: netip.MustParseAddr(c.to).AsSlice(), DstPort: 53},
			Reverse: netlink.IPTuple{SrcIP: netip.MustParseAddr(c.backend).AsSlice(), SrcPort: 80},
			Mark:    c.mark,
		}
		if got := filter.MatchConntrackFlow(entry); got != c.stale {
			t.Errorf("%s: stale is %t, want %t", name, got, c.stale)
		}
	}
}
