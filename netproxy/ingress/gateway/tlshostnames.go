package gateway

import (
	"cmp"
	"slices"

	"github.com/troupe-sh/troupe/api/ingressapi"
)

// assignTLSHostnames decides which HTTPS listeners may get automatic certificates. Gateways with
// addresses of their own can serve the same hostname, but only one namespace gets its certificate.
// A Gateway keeps the hostnames that the previous translation gave it, also through an invalid edit. Any
// other hostname goes to the oldest Gateway.
func (t *translation) assignTLSHostnames(gateways []*gateway) {
	owners := map[string]string{} // namespaces by hostname
	var newcomers []*listener
	for _, g := range gateways {
		for _, l := range g.listeners {
			_, published := slices.BinarySearch(t.Published[g.Key].TLSHostnames, l.Hostname)
			switch {
			case l.Protocol != "HTTPS" || l.Hostname == "":
			case published:
				l.ownsTLSHostname = true
				owners[l.Hostname] = g.Namespace
			case l.accepted() && g.refusal.isZero() && g.addressProblem.isZero():
				newcomers = append(newcomers, l)
			}
		}
	}
	for _, l := range newcomers {
		namespace := l.gateway.Namespace
		owner := cmp.Or(owners[l.Hostname], owners[ingressapi.Wildcard(l.Hostname)], namespace) // an unowned hostname goes to this namespace
		// IngressOwner returns the zero Key unless an Ingress keeps this namespace from using the hostname.
		if owner == namespace && t.IngressOwner(namespace, l.Hostname).Name == "" {
			l.ownsTLSHostname = true
			owners[l.Hostname] = namespace
		}
	}
}

func (g *gateway) tlsHostnames() (all []string) {
	for _, l := range g.listeners {
		if l.ownsTLSHostname {
			all = append(all, l.Hostname)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
