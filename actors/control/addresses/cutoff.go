package addresses

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A node that is cut off from the pod network reaches only its own pods, and no other node reaches those. Addresses
// leave it, except that of a Service which is ready only there.

const (
	// cutOffReplan is the period of plans while a Service is stranded, because most endpoints trigger none.
	cutOffReplan = 5 * time.Second
	// strandedGrace keeps the address in place while the Service's only pod is replaced.
	strandedGrace = 2 * time.Minute
)

type serviceOnNode struct {
	service floating.Owner
	node    string
}

// stranded holds when a Service was last ready on a cut-off node, and on no node that others reach.
type stranded map[serviceOnNode]time.Time

func (last stranded) updated(replica *journal.State, nodes []*corev1.Node, now time.Time) stranded {
	cutOff := nodecheck.Unreachable{}
	for _, n := range nodes {
		cutOff.Observe(n.Name, n)
	}
	if len(cutOff) == 0 {
		return nil
	}
	next := stranded{}
	maps.Copy(next, last)
	reachable := map[floating.Owner]bool{}
	for _, slice := range journal.MustList[*discoveryv1.EndpointSlice](replica, "") {
		service := floating.ServiceOwner(slice.Namespace, slice.Labels[discoveryv1.LabelServiceName])
		for _, e := range slice.Endpoints {
			if !ptr.Deref(e.Conditions.Ready, true) || len(e.Addresses) == 0 {
				continue
			}
			if address, err := netip.ParseAddr(e.Addresses[0]); err == nil && cutOff.Contains(address) {
				next[serviceOnNode{service, ptr.Deref(e.NodeName, "")}] = now
			} else {
				reachable[service] = true
			}
		}
	}
	maps.DeleteFunc(next, func(key serviceOnNode, at time.Time) bool {
		return reachable[key.service] || now.Sub(at) > strandedGrace
	})
	return next
}

// isStranded reports whether every owner in the group is a Service that is stranded on the node.
func (g group) isStranded(services stranded, node string) bool {
	return !slices.ContainsFunc(g, func(a *floating.Allocation) bool { return services[serviceOnNode{a.Owner, node}].IsZero() })
}
