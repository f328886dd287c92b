package feed

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"google.golang.org/grpc/metadata"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A node sees the IngressClasses, the Ingresses that the built-in ingress serves, and the Secrets
// and the ConfigMap that those refer to, unless it has the ingress turned off. It gets a new base
// (a full snapshot) when an IngressClass or that setting changes.

// viewHeader names the view version that a node's agent understands. An agent that does not send
// it would drop the Ingresses from its checkpoint, so it gets [viewWithoutIngress].
const viewHeader = "troupe-feed-view"

const (
	viewWithoutIngress     = 2
	viewWithoutMiddlewares = 3
)

// requestedView returns the view version for the node that opens a feed.
func requestedView(ctx context.Context) uint32 {
	switch requested := metadata.ValueFromIncomingContext(ctx, viewHeader); {
	case len(requested) == 0:
		return viewWithoutIngress
	case requested[0] == strconv.Itoa(viewWithoutMiddlewares):
		return viewWithoutMiddlewares
	}
	return viewVersion
}

// addIngresses extends v by the Ingresses as of s, unless the node has the ingress turned off.
func (v *view) addIngresses(s *journal.State) error {
	if r, _ := s.Get(api.Key{Resource: nodeResource, Name: v.node}); ingressDisabled(r) {
		return nil
	}
	v.classes = ingressapi.ClassSet{}
	maps.DeleteFunc(v.refs, func(key api.Key, _ int) bool { return v.seesGateway(key) }) // see withoutGateways
	for _, r := range s.List(ingressapi.Classes, "") {
		o, err := r.Object()
		if err != nil {
			return fmt.Errorf("read %s: %w", r.Key, err)
		}
		v.classes[r.Key.Name] = o.(*networkingv1.IngressClass).Spec.Controller
	}
	for _, r := range s.List(ingressapi.Ingresses, "") {
		if err := v.addRefs(r, 1); err != nil {
			return err
		}
	}
	for _, o := range append(v.gateways(s), v.middlewares(s)...) {
		if err := v.addRefs(o.record, 1); err != nil {
			return err
		}
	}
	return nil
}

// servedIngress returns the Ingress in r if the node sees it, and otherwise nil.
func (v *view) servedIngress(r *journal.Record) *networkingv1.Ingress {
	if v.classes == nil || r == nil || r.Key.Resource != ingressapi.Ingresses {
		return nil
	}
	o, _ := r.Object() // an unreadable Ingress must not cut the node off from its pods
	if ing, ok := o.(*networkingv1.Ingress); ok && v.classes.Serves(ing) {
		return ing
	}
	return nil
}

// ingresses returns the IngressClasses and Ingresses that the node sees as of s.
func (v *view) ingresses(s *journal.State) (all []viewEvent) {
	if v.classes == nil {
		return nil
	}
	for _, r := range s.List(ingressapi.Classes, "") {
		all = append(all, viewEvent{key: r.Key, record: r})
	}
	for _, r := range s.List(ingressapi.Ingresses, "") {
		if v.servedIngress(r) != nil {
			all = append(all, viewEvent{key: r.Key, record: r})
		}
	}
	return all
}

func ingressDisabled(node *journal.Record) bool {
	if node == nil {
		return false
	}
	o, _ := node.Object() // an unreadable Node is reported when it is encoded
	n, ok := o.(*corev1.Node)
	return ok && ingressapi.NodeStatusOf(n).Disabled
}

// changesClasses reports whether the changes give every node a new base.
func changesClasses(changes []journal.Changed) bool {
	return slices.ContainsFunc(changes, func(c journal.Changed) bool { return keyOf(c).Resource == ingressapi.Classes })
}

// togglesIngress reports whether c turns the ingress of a node on or off.
func togglesIngress(c journal.Changed, node string) bool {
	return keyOf(c) == api.Key{Resource: nodeResource, Name: node} && ingressDisabled(c.Old) != ingressDisabled(c.New)
}
