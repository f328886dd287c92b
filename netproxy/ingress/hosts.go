package ingress

import (
	"cmp"
	"net/http"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const (
	// ingressScope names the group of hosts that Ingresses define in the proxy's route table. Gateways have their own.
	ingressScope = "ingress"
	// maxHostCertificates limits the certificates among which each handshake chooses.
	maxHostCertificates = 8
)

// hostEntry is a host of the table, with the objects that it refers to.
type hostEntry struct {
	table.Host
	references
}

// buildHost merges the rules and certificates of the Ingresses that may use a host.
func (p *Plan) buildHost(name string) *hostEntry {
	h := &hostEntry{Host: table.Host{Scope: ingressScope, Name: name}}
	claimants := p.index.Claimants(name) // the Ingresses that name the host, oldest first
	if len(claimants) == 0 {
		return h
	}
	if owner := p.index.Owner(name); owner != nil {
		h.Owner = owner.Namespace
	}
	var rules []rankedRule
	hasTLS := false
	for _, ing := range claimants {
		if p.index.Allows(ing, name) {
			t := p.translations[ingressapi.KeyOf(ing)]
			rules = append(rules, t.rules[name]...)
			namesCertificate := p.addCertificates(h, ing, t)
			hasTLS = hasTLS || namesCertificate
		}
	}
	// The first match wins: sort by kind of rule, then longest path first, then HTTP-only rules first.
	slices.SortStableFunc(rules, func(a, b rankedRule) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(b.length, a.length), trueFirst(a.Match.PlainText)-trueFirst(b.Match.PlainText))
	})
	// If an Ingress with access control exceeds its namespace's limit, that namespace's other rules fail closed.
	closed := map[string]bool{}
	for _, r := range rules {
		closed[r.Route.Namespace] = closed[r.Route.Namespace] || r.closesNamespace
	}
	for _, r := range rules {
		if closed[r.Route.Namespace] {
			r.Status = http.StatusServiceUnavailable
		}
		r.RequireHTTPS = r.RequireHTTPS || hasTLS && r.followsHostTLS
		h.Rules = append(h.Rules, r.Rule)
		if r.backend != (servicePort{}) {
			h.backends = append(h.backends, r.backend)
		}
	}
	return h
}

// trueFirst returns a sort key that orders true before false.
func trueFirst(b bool) int {
	if b {
		return 0
	}
	return 1
}

// addCertificates adds an Ingress's existing Secrets for the host, and reports whether it names any.
func (p *Plan) addCertificates(h *hostEntry, ing *networkingv1.Ingress, t *translation) bool {
	names := t.certificates[h.Name]
	wildcard := ingressapi.Wildcard(h.Name)
	if wildcard != "" {
		names = slices.Concat(names, t.certificates[wildcard])
	}
	add := func(key api.Key) {
		if len(h.secrets) < maxHostCertificates && !slices.Contains(h.secrets, key) && p.certificateFits(key) {
			h.secrets = append(h.secrets, key)
			h.Certificates = append(h.Certificates, certificateName(key))
		}
	}
	for _, name := range names {
		if name == ingressapi.SecretName(h.Name) || name == ingressapi.SecretName(wildcard) { // the generated names for an entry without secretName
			add(ingressapi.DefaultCertificate) // other controllers serve their default certificate for such an entry
		}
		add(ingressapi.SecretKey(ing, name))
	}
	return len(names) > 0
}

// certificateFits reports whether a TLS Secret exists and is within its namespace's limit.
func (p *Plan) certificateFits(key api.Key) bool {
	secret, ok := p.lookup(key).(*corev1.Secret)
	return ok && CertificateIn(secret).Size() <= p.index.MaxCertificateBytes(key.Namespace)
}

func certificateName(secret api.Key) string { return secret.Namespace + "/" + secret.Name }
