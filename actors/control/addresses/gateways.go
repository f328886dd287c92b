package addresses

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// gatewayRequests returns the accepted Gateways' requests for floating addresses, oldest first. Each such Gateway
// has a summary in a ConfigMap in kube-system. Its endpoints are the nodes that serve one of its ports, and are
// ready if they serve all.
func gatewayRequests(replica *journal.State, nodes []*corev1.Node, pool floating.Pool) (all []request) {
	if !replica.Any(gatewayapi.Gateways) {
		return nil
	}
	for _, config := range oldestFirst(journal.MustList[*corev1.ConfigMap](replica, metav1.NamespaceSystem)) {
		summary, ok := gatewayapi.SummaryOf(config)
		if !ok {
			continue
		}
		endpoints := map[string]bool{} // whether each is ready, by node name
		ports := summary.Ports()
		for _, n := range nodes {
			open := slices.DeleteFunc(ingressapi.NodeStatusOf(n).Ports, func(port uint16) bool { return !slices.Contains(ports, port) })
			if len(open) > 0 {
				endpoints[n.Name] = len(open) == len(ports)
			}
		}
		all = append(all, withEndpoints(pool.GatewayRequests(summary.Gateway(), summary.Requested), endpoints)...)
	}
	return all
}
