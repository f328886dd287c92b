package certificates

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// This file maps changed objects to the TLS Secrets whose certificates must be reconciled, like the event handlers
// of a Kubernetes controller. A consumer is an Ingress or a Gateway.

// affectsAll reports whether a change requires reconciling every TLS Secret. No change to a tenant's object does.
func (v view) affectsAll(c journal.Changed) bool {
	key := cmp.Or(c.New, c.Old).Key
	switch key.Resource {
	case ingressapi.Classes:
		return true
	case api.Definitions:
		return key.Name == certManagerCertificates
	case nodes:
		return v.hasConsumers() && nodeAspect(c.Old) != nodeAspect(c.New)
	case namespaces:
		was, is := reconcile.Object(c.Old), reconcile.Object(c.New)
		wasActive := was != nil && was.GetDeletionTimestamp() == nil
		isActive := is != nil && is.GetDeletionTimestamp() == nil
		return wasActive && !isActive
	}
	return key == settingsKey || key == accountKey || key == localCAKey || key == ingressapi.DefaultCertificate
}

// nodeAspect is what decisions depend on in a Node.
func nodeAspect(r *journal.Record) (a struct{ servesIngresses, servesGateways, outdated bool }) {
	if n := journal.MustDecode[*corev1.Node](r); n != nil {
		status := ingressapi.NodeStatusOf(n)
		a.servesIngresses = len(status.ForIngresses().Ports) > 0
		a.servesGateways = len(status.Ports) > 0
		a.outdated = features.Lacks(n, features.GatewayHTTPS)
	}
	return a
}

func (v view) hasConsumers() bool {
	state := v.hub.Snapshot()
	return state.Any(ingressapi.Ingresses) || state.Any(gatewayapi.Gateways)
}

// affected returns the TLS Secrets that the changes concern, in any order and possibly repeated.
// They include the Secrets of other Ingresses, which may gain or lose a host.
func (v view) affected(changes []journal.Changed) (keys []api.Key) {
	hosts := map[string]bool{}
	for _, c := range changes {
		ingressUpdated := cmp.Or(c.New, c.Old).Key.Resource == ingressapi.Ingresses && c.Old != nil && c.New != nil
		if ingressUpdated && ingressapi.SameRoutes(ingressIn(c.Old), ingressIn(c.New)) {
			continue
		}
		for _, stored := range []*journal.Record{c.Old, c.New} {
			if stored == nil {
				continue
			}
			keys = append(keys, v.secretsOf(stored)...)
			if stored.Key.Resource == ingressapi.Ingresses {
				for _, host := range ingressapi.Hosts(ingressIn(stored)) {
					hosts[host] = true
				}
			}
		}
	}
	rivals := map[*consumer]int{} // the Ingresses that use one of the hosts; only the keys matter
	if len(hosts) > 0 {
		v.read(func(*journal.State, *ingressapi.Index) {
			for host := range hosts {
				maps.Copy(rivals, v.index.byHost[host])
			}
		})
	}
	for c := range rivals {
		keys = slices.AppendSeq(keys, maps.Keys(c.secrets))
	}
	return keys
}

func ingressIn(r *journal.Record) *networkingv1.Ingress {
	return journal.MustDecode[*networkingv1.Ingress](r)
}

// secretsOf returns the TLS Secrets that an object is about.
func (v view) secretsOf(stored *journal.Record) []api.Key {
	switch key := stored.Key; {
	case isRecordKey(key):
		if r := recordIn(stored); r != nil {
			return []api.Key{secretKey(r.Namespace, r.Secret)}
		}
	case key.Resource == api.Secrets && v.hasConsumers():
		return []api.Key{key}
	case key.Resource == certManagerCertificates:
		return []api.Key{secretKey(key.Namespace, certManagerSecret(reconcile.Object(stored)))}
	case key.Resource == ingressapi.Ingresses, key.Resource == gatewayapi.Gateways:
		return slices.Collect(maps.Keys(newConsumer(stored).secrets))
	case gatewayapi.IsConfig(key):
		summary, _ := gatewayapi.SummaryOf(reconcile.Object(stored))
		if gateway, ok := v.hub.Get(summary.Gateway()); ok {
			return v.secretsOf(gateway)
		}
	}
	return nil
}

// allRequested returns the TLS Secrets of all Ingresses and Gateways, in any order.
func (v view) allRequested() (keys []api.Key) {
	if v.hasConsumers() {
		v.read(func(*journal.State, *ingressapi.Index) { keys = slices.Collect(maps.Keys(v.index.bySecret)) })
	}
	return keys
}
