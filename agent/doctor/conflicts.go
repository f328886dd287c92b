package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/netproxy/conflict"
	"github.com/troupe-sh/troupe/netproxy/firewall"
	"github.com/troupe-sh/troupe/netproxy/wireguard"
)

const rulesCheck = "rules"

// RuleConflicts implements [Probe].
func (m Machine) RuleConflicts(s Subject) ([]conflict.Conflict, error) {
	if !m.Root() {
		return nil, ErrNotRoot
	}
	port, peers, _ := wireguard.Endpoints(s.Dirs.Data, s.Dirs.Run) // the mesh reports its own failures
	all, probeErr := conflict.Find(conflict.Cluster{
		Pods:     []netip.Prefix{s.PodCIDR, s.Network.Pods6},
		Services: []netip.Prefix{s.Services, s.Network.Services6},
		DNS:      api.ServiceRange{Prefix: s.Services}.DNS(),
		MeshPort: port, MeshPeers: peers,
	})
	drops, err := forwardDrops(s) // the host's own datagrams are not forwarded
	for _, d := range drops {
		all = append(all, conflict.Conflict{
			Rule: conflict.DescribeRule(d.Table, d.Chain, d.Handle), Effect: "drops traffic between pods",
			Remedy: fmt.Sprintf("accept traffic from and to %s before that rule", d.Pods),
		})
	}
	return all, errors.Join(probeErr, err)
}

// forwardDrops returns the rules that drop forwarded traffic between pods.
func forwardDrops(s Subject) (_ []firewall.RangeDrop, err error) {
	pods := []netip.Prefix{s.PodCIDR, s.Network.Pods6}
	if s.Network.CNI { // a plugin can have a range of its own, and leave the cluster's unused
		if pods, err = conflict.Routed(pods...); err != nil {
			return nil, err
		}
	}
	return firewall.RangeDrops(pods...)
}

// foreignRules looks for rules of other programs that divert or drop the cluster's traffic.
func foreignRules(_ context.Context, e *examination) Finding {
	if e.agent.PID == 0 {
		return ok("other programs' rules are checked while an agent runs")
	}
	all, err := e.RuleConflicts(e.Subject)
	var found, remedies []string
	for _, c := range all {
		found = append(found, c.Rule+" "+c.Effect)
		remedies = append(remedies, c.Remedy)
	}
	switch {
	case len(found) > 0:
		return warn(strings.Join(found, "; "), strings.Join(remedies, "; "))
	case err != nil:
		return unknown(err)
	}
	return ok("no other program's rule diverts or drops the host's traffic to the cluster")
}
