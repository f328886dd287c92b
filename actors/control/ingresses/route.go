package ingresses

import (
	"cmp"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Also returns the resources that the controller watches besides Ingresses.
func Also() []string {
	return []string{ingressapi.Classes, ingressapi.Middlewares, ingressapi.LegacyMiddlewares, "nodes", "services", api.Secrets, api.ConfigMaps}
}

// Route maps a change of a watched object to the Ingresses that must be reconciled.
func (c Controller) Route(change journal.Changed) (keys []api.Key) {
	if !c.hub.Snapshot().Any(ingressapi.Ingresses) {
		return nil
	}
	record := cmp.Or(change.New, change.Old)
	switch record.Key.Resource {
	case ingressapi.Ingresses:
		return c.competingIngresses(change)
	case "services", api.Secrets:
		return c.ingressesUsing(record.Key)
	case ingressapi.Middlewares, ingressapi.LegacyMiddlewares:
		return c.ingressesUsing(ingressapi.MiddlewareIDKey(ingressapi.MiddlewareID(record.Key)))
	case api.ConfigMaps:
		if record.Key != floating.Key || !floatingAddressChanged(change) {
			return nil
		}
	case "nodes":
		if !journal.Differ([]journal.Changed{change}, nodeFingerprint) {
			return nil
		}
	}
	// Any other change can affect every Ingress.
	for _, r := range c.hub.List(ingressapi.Ingresses, "") {
		keys = append(keys, r.Key)
	}
	return keys
}

func (c Controller) ingressesUsing(key api.Key) (keys []api.Key) {
	c.tracker.Read(func(_ *journal.State, index *ingressapi.Index) {
		for _, ing := range index.Users(key) {
			keys = append(keys, ingressapi.KeyOf(ing))
		}
	})
	return keys
}

// nodeFingerprint returns what [summarizeNodes] reads of a Node, in a comparable form.
func nodeFingerprint(o api.Object) string {
	n := o.(*corev1.Node)
	return fmt.Sprint(nodecondition.InService(n), ingressapi.PublicAddresses(n), n.Annotations[ingressapi.NodeAnnotation])
}

// competingIngresses returns the Ingresses that may gain or lose a host or a path through a change of another.
func (c Controller) competingIngresses(change journal.Changed) (keys []api.Key) {
	old := journal.MustDecode[*networkingv1.Ingress](change.Old)
	updated := journal.MustDecode[*networkingv1.Ingress](change.New)
	if old != nil && updated != nil && ingressapi.SameRoutes(old, updated) {
		return nil
	}
	c.tracker.Read(func(_ *journal.State, index *ingressapi.Index) {
		for _, changed := range []*networkingv1.Ingress{old, updated} {
			if changed == nil {
				continue
			}
			// Of the Ingresses that share a path, the oldest gets the traffic.
			for _, path := range ingressapi.Paths(changed) {
				for other := range index.Sharers(path) {
					if ingressapi.CompareAge(changed, other) < 0 { // an older one keeps the path either way
						keys = append(keys, ingressapi.KeyOf(other))
					}
				}
			}
			// The affected hosts are its own, and those of other Ingresses that its wildcards cover.
			for _, host := range index.Affected(changed) {
				// A host belongs to the namespace of its oldest Ingress, so a newer one cannot change the owner.
				owner := index.Owner(host)
				if owner == nil || ingressapi.CompareAge(changed, owner) > 0 {
					continue
				}
				// Ownership matters only if another namespace owns the host or also lists it.
				if owner.Namespace != changed.Namespace || index.Contested(host, changed.Namespace) {
					for _, other := range index.Claimants(host) {
						keys = append(keys, ingressapi.KeyOf(other))
					}
				}
			}
		}
	})
	return keys
}
