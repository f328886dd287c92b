package rules

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/netproxy/ingress/certcheck"
)

// This file repeats the ingress proxy's choice of a certificate for each host, to find one that clients would reject.

const maxCheckedHosts = 100 // of one Ingress

type tlsSecret struct {
	*certcheck.Summary // nil if the Secret is missing or invalid
	err                error
	automatic          bool // automatic HTTPS manages the Secret
}

// servedCertificate is what the clients of a host get. Every client sees it, so its description
// needs no permission to read the Secret.
type servedCertificate struct {
	tlsSecret
	secret api.Key
	host   string
}

func readTLSSecret(v view.View, key api.Key) tlsSecret {
	return view.Parsed(v.Public(), key, func(record *journal.Record) tlsSecret {
		secret := journal.MustDecode[*corev1.Secret](record)
		summary, err := certcheck.Summarize(ingress.CertificateIn(secret))
		return tlsSecret{summary, err, certificate.Managed(secret)}
	})
}

// selectCertificate returns at most one certificate, as the proxy selects it: the first that covers host, or else the first.
func selectCertificate(v view.View, host string, secrets []api.Key) (selected []servedCertificate) {
	for _, key := range secrets {
		switch s := readTLSSecret(v, key); {
		case s.Summary == nil:
		case s.Covers(host):
			return []servedCertificate{{s, key, host}}
		case selected == nil && key != ingressapi.DefaultCertificate:
			selected = []servedCertificate{{s, key, host}}
		}
	}
	return selected
}

// hostSecrets returns the Secrets that the Ingresses of a host name for it, in the proxy's order.
func hostSecrets(v view.View, host string) []api.Key {
	type secretsOf string
	return view.Once(v, secretsOf(host), func() (secrets []api.Key) {
		wildcard := ingressapi.Wildcard(host)
		for _, ing := range ingresses(v).Claimants(host) {
			for _, c := range ingressapi.Certificates(ing) {
				bothHostless := host == "" && len(c.Hosts) == 0
				listed := slices.Contains(c.Hosts, host) || slices.Contains(c.Hosts, wildcard) || bothHostless
				if !listed || !ingresses(v).Allows(ing, host) {
					continue
				}
				// The default certificate takes precedence over a Secret with a generated name.
				if c.Secret == ingressapi.SecretName(host) || c.Secret == ingressapi.SecretName(wildcard) {
					secrets = append(secrets, ingressapi.DefaultCertificate)
				}
				secrets = append(secrets, ingressapi.SecretKey(ing, c.Secret))
			}
		}
		return secrets
	})
}

// ingressCertificates returns the certificates that the hosts of ing get. bare are the hosts that have no
// certificate although ing uses TLS.
func ingressCertificates(v view.View, ing *networkingv1.Ingress) (all []servedCertificate, bare []string) {
	hosts := ingressapi.Hosts(ing)
	if !slices.ContainsFunc(hosts, func(host string) bool { return host == "" || host[0] == '*' }) {
		hosts = nil // those that only spec.tls lists get no requests
		for _, rule := range ing.Spec.Rules {
			hosts = append(hosts, rule.Host)
		}
	}
	for _, host := range first(maxCheckedHosts, hosts) {
		// Allows is false if another namespace owns the host and does not share it.
		if !ingresses(v).Allows(ing, host) || host == "" && len(ing.Spec.TLS) == 0 {
			continue
		}
		if secrets := hostSecrets(v, host); len(secrets) > 0 {
			all = append(all, selectCertificate(v, host, secrets)...)
			continue
		}
		fallback := selectCertificate(v, host, slices.Concat(hostSecrets(v, ingressapi.Wildcard(host)), hostSecrets(v, ""), []api.Key{ingressapi.DefaultCertificate}))
		switch {
		case host == "" || host[0] == '*':
		case len(fallback) > 0 && fallback[0].Covers(host):
			all = append(all, fallback...)
		case len(ing.Spec.TLS) > 0:
			bare = append(bare, host)
		}
	}
	return all, bare
}

// explainBareHost warns if spec.tls seems to have been meant for host. Otherwise plain HTTP may be intended.
func explainBareHost(ing *networkingv1.Ingress, host string) *messages.Reason {
	for _, entry := range ing.Spec.TLS {
		if len(entry.Hosts) > 0 && !slices.ContainsFunc(ing.Spec.Rules, func(r networkingv1.IngressRule) bool {
			return slices.Contains(entry.Hosts, r.Host) || slices.Contains(entry.Hosts, ingressapi.Wildcard(r.Host))
		}) {
			return why.Warn(why.Stuck(catalog.TLSHostMismatch, "gets a default certificate that does not cover it, because spec.tls lists %s, which matches no rule: list the rule's host there", entry.Hosts[0]))
		}
	}
	return why.Done("is not listed in spec.tls, so HTTPS clients get a default certificate that does not cover it")
}

var certificateProblem = rule.But(catalog.CertificateProblem, "a certificate has a problem")

// flawedCertificates explains the certificates of an Ingress, a Gateway or a route. The actors report
// missing and invalid Secrets.
func flawedCertificates(v view.View, o api.Object) []rule.Finding {
	var causes, notes []*messages.Reason
	add := func(r *messages.Reason) {
		to := &causes
		if r.State == rule.Done {
			to = &notes
		}
		if len(*to) < reconcile.Named && !slices.ContainsFunc(*to, sameFinding(r)) {
			*to = append(*to, r)
		}
	}
	var served []servedCertificate
	if ing, ok := o.(*networkingv1.Ingress); ok && ingresses(v).Serves(ing) {
		var bare []string
		served, bare = ingressCertificates(v, ing)
		for _, host := range bare {
			add(why.Of("host "+host, explainBareHost(ing, host)))
		}
	} else if c, ok := o.(*api.Custom); ok && c.Resource == gatewayapi.Gateways {
		served = listenerCertificates(v, graph.Parent{Key: api.KeyOf(o)}, nil)
	}
	for _, p := range graph.Parents(v, o) {
		served = append(served, listenerCertificates(v, p, graph.RouteSpec(v, o).Hostnames)...)
	}
	for _, c := range served {
		if r := explainCertificate(v, c); r != nil {
			r.Name = "its TLS Secret"
			if v.Optional().Need(c.secret) { // one problem for all that share the Secret
				r = about(c.secret, r)
			}
			add(r)
		}
	}
	return append(rule.Causes(certificateProblem, causes...), rule.Notes(notes...)...)
}

// explainCertificate returns a problem if c has a flaw, unless c has not expired and automatic HTTPS is replacing it.
// A flawless certificate whose issuer does not seem to be a public CA (c.Trust is set) gets a note,
// except in a list of objects. Otherwise the result is nil.
func explainCertificate(v view.View, c servedCertificate) *messages.Reason {
	switch flaw := c.Check(c.host, v.Now); {
	case flaw == nil && (c.Trust == "" || v.Purpose != view.Single):
		return nil
	case flaw == nil && c.automatic:
		return why.Done("was created by automatic HTTPS because no Secret had that name, with a certificate that %s", c.Trust)
	case flaw == nil:
		return why.Done("holds a certificate that %s", c.Trust)
	case flaw.Code != certcheck.Expired && ingressindex.AwaitsCertificate(v.Snapshot(), c.secret):
		return nil // automatic HTTPS reports a replacement that fails
	case flaw.Fatal:
		return why.Stuck(flaw.Code, "holds a certificate that %s", flaw.Text)
	default:
		return why.Warn(why.Stuck(flaw.Code, "holds a certificate that %s", flaw.Text))
	}
}
