package ingressindex

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// viewWithoutMiddlewares is the last version of the feed (a worker node's watch stream) whose agents
// cannot decode Middlewares.
const viewWithoutMiddlewares = 3

// FeedSelector gives each node that has the ingress turned on the IngressClasses, the served
// Ingresses, Traefik's Middlewares, the ConfigMaps into which the leader translates Gateways, and what
// those refer to. Nodes get no object of Gateway API itself. An unreadable object refers to nothing, so
// that it cannot cut a node off from its pods.
func FeedSelector() feed.Selector {
	scopes := []api.Key{{Resource: api.ConfigMaps, Namespace: metav1.NamespaceSystem}}
	for _, resource := range ingressapi.IndexResources {
		scopes = append(scopes, api.Key{Resource: resource})
	}
	return feed.Selector{
		Scopes: scopes, ForNode: selectForNode, Sources: sources,
		Candidate: func(key api.Key) bool {
			return slices.Contains(ingressapi.IndexResources, key.Resource) || gatewayapi.IsConfig(key)
		},
		// selectForNode's filter depends on whether the node's ingress is on, and on the IngressClasses. When either
		// changes, the affected nodes get a full snapshot.
		Invalidates: func(key api.Key, c journal.Changed) bool {
			if key.Resource == "nodes" {
				return isDisabled(c.Old) != isDisabled(c.New)
			}
			return key.Resource == ingressapi.Classes
		},
	}
}

// selectForNode returns the filter for the objects that node receives; nil if its ingress is off.
func selectForNode(s *journal.State, node string, version uint32) func(*journal.Record) bool {
	if r, _ := s.Get(api.Key{Resource: "nodes", Name: node}); isDisabled(r) {
		return nil
	}
	classes := ingressapi.ClassSet{}
	for _, class := range journal.ListOrSkip[*networkingv1.IngressClass](s, "") {
		classes[class.Name] = class.Spec.Controller
	}
	return func(r *journal.Record) bool {
		if r.Key.Resource != ingressapi.Ingresses {
			return version > viewWithoutMiddlewares || !ingressapi.IsMiddleware(r.Key.Resource)
		}
		ing := journal.DecodeOrSkip[*networkingv1.Ingress](r)
		return ing != nil && classes.Serves(ing)
	}
}

// sources returns the Secrets and ConfigMaps that a selected object refers to.
func sources(r *journal.Record) []api.Key {
	switch o := journal.DecodeOrSkip[api.Object](r).(type) {
	case *networkingv1.Ingress:
		return ingressapi.Sources(o)
	case *api.Custom:
		return ingressapi.DecodeMiddleware(o).Sources()
	case *corev1.ConfigMap:
		return gatewaySources(o)
	}
	return nil
}

// gatewaySources returns a Gateway's Secrets, and the ACME challenges if it may need them. The
// leader lists a Secret of another namespace only while a ReferenceGrant permits it.
func gatewaySources(translated *corev1.ConfigMap) (keys []api.Key) {
	summary, _ := gatewayapi.SummaryOf(translated)
	for _, name := range summary.Secrets {
		keys = append(keys, name.Key())
	}
	if len(summary.TLSHostnames) > 0 {
		keys = append(keys, ingressapi.Challenges)
	}
	return keys
}

func isDisabled(node *journal.Record) bool {
	n := journal.DecodeOrSkip[*corev1.Node](node) // an unreadable Node is reported when it is encoded
	return n != nil && ingressapi.NodeStatusOf(n).Disabled
}
