package zone

import (
	"slices"
	"strings"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api/composenet"
)

// LookupFor is [Zone.Lookup] for a query from pod, which is nil for other clients. A pod on a Compose network also finds
// its namespace's names without the search list, and the names that other namespaces have on its networks.
func (z *Zone) LookupFor(pod *corev1.Pod, name string, qtype uint16) (Answer, bool) {
	if pod == nil || qtype != dns.TypeA && qtype != dns.TypeAAAA {
		return z.Lookup(name, qtype)
	}
	canonical := dns.CanonicalName(name)
	services := z.servicesFor(pod, canonical)
	if len(services) == 0 {
		return z.Lookup(name, qtype)
	}
	n := z.aliasRecords(dns.Fqdn(name), services)
	if external := services[0].atApex.alias; external != nil {
		n.alias = &dns.CNAME{Hdr: header(dns.Fqdn(name), dns.TypeCNAME), Target: external.Target}
	}
	n.apex = canonical
	return z.followAliases(n, canonical, qtype), true
}

// servicesFor returns the Services that a name means for pod. It returns none if the name means the same for all clients.
func (z *Zone) servicesFor(pod *corev1.Pod, name string) []*service {
	networks := composenet.Labels(pod.Labels)
	if len(networks) == 0 {
		return nil
	}
	// The first step of the search list must find a shared name: a later step could end the search without it.
	plain, searched := strings.CutSuffix(name, "."+pod.Namespace+".svc."+z.apex)
	plain = strings.TrimSuffix(plain, ".")
	own := z.servicesNamed(pod.Namespace, plain)
	switch {
	case len(own) == 0:
		return z.sharedServices(pod.Namespace, networks, plain)
	case searched, dns.IsSubDomain(z.apex, name):
		return nil
	}
	return own
}

// servicesNamed returns the Service of a name, or else the Services with that alias.
func (z *Zone) servicesNamed(namespace, name string) []*service {
	if s, ok := treesOf(z).services.Get(key(namespace, name)); ok && s.object != nil {
		return []*service{s}
	}
	return z.servicesWithAlias(namespace, name)
}

// sharedServices returns the Services that have a name in other namespaces, and admit the client on one of its networks.
func (z *Zone) sharedServices(clientNamespace string, networks []string, name string) (found []*service) {
	if z.isOutsideName(name) {
		return nil
	}
	for _, network := range networks {
		for _, namespace := range z.namespacesOn(network, clientNamespace) {
			for _, s := range z.servicesNamed(namespace, name) {
				shared, _ := treesOf(z).policies.Get(key(namespace, s.object.Name)) // a service's objects have one name
				if slices.Contains(shared[network], clientNamespace) && !s.external() {
					found = append(found, s)
				}
			}
		}
	}
	return found[:min(len(found), maxServicesPerAlias)]
}

// isOutsideName reports whether a name can have a meaning outside the cluster, which no other project may change.
func (z *Zone) isOutsideName(name string) bool {
	_, isCustom := z.custom.Find(name + ".")
	return isCustom || strings.Contains(name, ".") || name == "localhost"
}

// namespacesOn returns the namespaces with which a namespace shares a network.
func (z *Zone) namespacesOn(network, namespace string) (namespaces []string) {
	treesOf(z).policies.Root().WalkPrefix(key(namespace, ""), func(_ []byte, shared map[string][]string) bool {
		namespaces = shared[network]
		return namespaces != nil
	})
	return namespaces
}

// Policy adds or updates a NetworkPolicy.
func (e *Edit) Policy(o *networkingv1.NetworkPolicy) {
	if shared := composenet.SharedWith(o); len(shared) > 0 {
		txnsOf(e).policies.Insert(key(o.Namespace, o.Name), shared)
	} else {
		e.NoPolicy(o.Namespace, o.Name)
	}
}

// NoPolicy removes a NetworkPolicy.
func (e *Edit) NoPolicy(namespace, name string) { txnsOf(e).policies.Delete(key(namespace, name)) }
