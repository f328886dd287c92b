package pathset

import (
	"net/netip"
	"slices"
	"strings"
)

// Some networks drop packets with pod addresses. This file plans the probes that show whether a node can use
// direct routes or needs the VXLAN tunnel. Package netproxy/route sends them.

// Question describes a probe: can packets with pod addresses travel to another node on the same link, and
// back?
type Question struct {
	Link string
	From netip.Addr // this node's address in its pod CIDR
	To   Machine
}

// Answer is the result of a probe.
type Answer uint8

// The results of a probe.
const (
	Silent  Answer = iota // the other node is unreachable
	Passed                // packets with pod addresses get through
	Dropped               // the other node responds only to packets with node addresses
)

// Questions returns a probe for each other node on own's link. They are in name order, rotated to start
// after own, which spreads the probes over the nodes. A joining node is skipped, because its firewall may
// still drop the probe.
func Questions(own Machine, others []Machine, links []Link) (all []Question) {
	nodeLink := underlay(own.Addr, links)
	for _, m := range others {
		routable := nodeLink.onLink(m.Addr) && m.Addr != own.Addr && !m.Pods.Overlaps(own.Pods)
		canRespond := m.Agent.IsValid() && !m.Joining
		usesMesh := m.Meshed || own.Meshed
		if routable && canRespond && !usesMesh {
			all = append(all, Question{Link: nodeLink.link.Name, From: Hop(own.Pods), To: m})
		}
	}
	slices.SortFunc(all, func(a, b Question) int { return strings.Compare(a.To.Name, b.To.Name) })
	next, _ := slices.BinarySearchFunc(all, own.Name, func(q Question, name string) int { return strings.Compare(q.To.Name, name) })
	return append(slices.Clone(all[next:]), all[:next]...)
}
