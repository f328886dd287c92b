package doctor

import (
	"context"
	"net/netip"
	"strings"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/netproxy/conflict"
)

const rulesCheck = "rules"

// RuleConflicts implements [Probe].
func (m Machine) RuleConflicts(s Subject) ([]conflict.Conflict, error) {
	if !m.Root() {
		return nil, ErrNotRoot
	}
	return conflict.Find(conflict.Cluster{
		Pods:     []netip.Prefix{s.PodCIDR, s.Network.Pods6},
		Services: []netip.Prefix{s.Services, s.Network.Services6},
		DNS:      api.ServiceRange{Prefix: s.Services}.DNS(),
	})
}

// foreignRules looks for rules of other programs that divert or drop the host's traffic to the cluster.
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
