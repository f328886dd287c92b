package ingress

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// SeeTaints records whether another node is cut off from the built-in pod network. n is nil after its deletion.
func (p *Plan) SeeTaints(name string, n *corev1.Node) {
	if name != p.node && p.unreachable.Observe(name, n) {
		for service := range p.backends {
			p.markBackends(service)
		}
	}
}

// withoutUnreachable removes the unreachable endpoints, unless no other would remain.
func (p *Plan) withoutUnreachable(all []table.Endpoint) []table.Endpoint {
	if len(p.unreachable) == 0 {
		return all
	}
	reachable := slices.DeleteFunc(slices.Clone(all), func(e table.Endpoint) bool { return p.unreachable.Contains(e.Address.Addr()) })
	if len(reachable) == 0 {
		return all
	}
	return reachable
}
