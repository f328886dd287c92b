package policies

import (
	"net/netip"
	"slices"

	"github.com/troupe-sh/troupe/netproxy/policyset"
)

// localPod is what decides whether a pod with a sandbox on this node is exempt from the source check.
type localPod struct {
	namespace string
	addr      netip.Addr // IPv4
}

// exemptPods returns the sorted IDs of the sandboxes that can send from any address. A pod that is isolated for egress
// is never exempt, because it would escape its policies.
func (s *state) exemptPods(ipv4 *policyset.Rules) (sandboxes []string) {
	if len(s.exemptNamespaces) == 0 {
		return nil
	}
	for uid, p := range s.pods {
		if slices.Contains(s.exemptNamespaces, p.namespace) && !ipv4.Isolates(policyset.Egress, p.addr) {
			sandboxes = append(sandboxes, string(uid))
		}
	}
	slices.Sort(sandboxes)
	return sandboxes
}
