package feed

import (
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A node that sees Ingresses also sees the ConfigMaps with the translated Gateways, and the Secrets
// that those list. The leader lists a Secret of another namespace only while a ReferenceGrant
// permits it. Nodes see no object of Gateway API itself.

func (v *view) seesGateway(key api.Key) bool { return v.classes != nil && gatewayapi.IsConfig(key) }

func (v *view) gateways(s *journal.State) (all []viewEvent) {
	for _, r := range s.List(api.ConfigMaps, metav1.NamespaceSystem) {
		if v.seesGateway(r.Key) {
			all = append(all, viewEvent{key: r.Key, record: r})
		}
	}
	return all
}

// gatewaySecrets returns a Gateway's Secrets, and the ACME challenges if it may need them.
func gatewaySecrets(r *journal.Record) (keys []api.Key) {
	o, _ := r.Object() // an unreadable ConfigMap must not cut the node off from its pods
	summary, _ := gatewayapi.SummaryOf(o)
	for _, name := range summary.Secrets {
		keys = append(keys, name.Key())
	}
	if len(summary.TLSHostnames) > 0 {
		keys = append(keys, ingressapi.Challenges)
	}
	return keys
}

// withoutGateways removes the ConfigMaps that stay in view when the pod that mounts them is gone.
func (v *view) withoutGateways(sources []api.Key) []api.Key {
	return slices.DeleteFunc(sources, v.seesGateway)
}
