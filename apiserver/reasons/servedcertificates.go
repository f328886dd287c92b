package reasons

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/netproxy/ingress/certcheck"
)

// This file repeats the ingress proxy's choice of a certificate for each host, so that "troupe why" can report one
// that clients would reject.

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

func (t *routeChecker) tlsSecret(key api.Key) tlsSecret {
	return parseOnce(t, key, func(record *journal.Record) tlsSecret {
		secret := reconcile.Object(record).(*corev1.Secret)
		summary, err := certcheck.Summarize(ingress.CertificateIn(secret))
		return tlsSecret{summary, err, certificate.Managed(secret)}
	})
}

// selectCertificate returns at most one certificate, as the proxy selects it: the first that covers host, or else the first.
func (t *routeChecker) selectCertificate(host string, secrets []api.Key) (selected []servedCertificate) {
	for _, key := range secrets {
		switch s := t.tlsSecret(key); {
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
func (t *routeChecker) hostSecrets(host string) (secrets []api.Key) {
	if known, ok := t.secretsByHost[host]; ok {
		return known
	}
	wildcard := ingressapi.Wildcard(host)
	for _, ing := range t.ingresses().Claimants(host) {
		for _, c := range ingressapi.Certificates(ing) {
			bothHostless := host == "" && len(c.Hosts) == 0
			listed := slices.Contains(c.Hosts, host) || slices.Contains(c.Hosts, wildcard) || bothHostless
			if !listed || !t.ingresses().Allows(ing, host) {
				continue
			}
			// The default certificate takes precedence over a Secret with a generated name.
			if c.Secret == ingressapi.SecretName(host) || c.Secret == ingressapi.SecretName(wildcard) {
				secrets = append(secrets, ingressapi.DefaultCertificate)
			}
			secrets = append(secrets, ingressapi.SecretKey(ing, c.Secret))
		}
	}
	t.secretsByHost[host] = secrets
	return secrets
}

// ingressCertificates returns the certificates that the hosts of ing get. bare are the hosts that have no
// certificate although ing uses TLS.
func (t *routeChecker) ingressCertificates(ing *networkingv1.Ingress) (all []servedCertificate, bare []string) {
	hosts := ingressapi.Hosts(ing)
	if !slices.ContainsFunc(hosts, func(host string) bool { return host == "" || host[0] == '*' }) {
		hosts = nil // those that only spec.tls lists get no requests
		for _, rule := range ing.Spec.Rules {
			hosts = append(hosts, rule.Host)
		}
	}
	for _, host := range hosts[:min(len(hosts), maxCheckedHosts)] {
		// Allows is false if another namespace owns the host and does not share it.
		if !t.ingresses().Allows(ing, host) || host == "" && len(ing.Spec.TLS) == 0 {
			continue
		}
		if secrets := t.hostSecrets(host); len(secrets) > 0 {
			all = append(all, t.selectCertificate(host, secrets)...)
			continue
		}
		fallback := t.selectCertificate(host, slices.Concat(t.hostSecrets(ingressapi.Wildcard(host)), t.hostSecrets(""), []api.Key{ingressapi.DefaultCertificate}))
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
			return why.Warn(why.Stuck("TLSHostMismatch", "gets a default certificate that does not cover it, because spec.tls lists %s, which matches no rule: list the rule's host there", entry.Hosts[0]))
		}
	}
	return why.Done("is not listed in spec.tls, so HTTPS clients get a default certificate that does not cover it")
}

// checkCertificates explains the certificates of an Ingress, a Gateway or a route. The actors report
// missing and invalid Secrets.
func (t *routeChecker) checkCertificates(o api.Object) (causes, notes []*messages.Reason) {
	add := func(r *messages.Reason) {
		to := &causes
		if r.State == stateDone {
			to = &notes
		}
		if len(*to) < reconcile.Named && !slices.ContainsFunc(*to, sameFinding(r)) {
			*to = append(*to, r)
		}
	}
	var served []servedCertificate
	if ing, ok := o.(*networkingv1.Ingress); ok && t.ingresses().Serves(ing) {
		var bare []string
		served, bare = t.ingressCertificates(ing)
		for _, host := range bare {
			add(why.Of("host "+host, explainBareHost(ing, host)))
		}
	} else if key := api.KeyOf(o); key.Resource == gatewayapi.Gateways {
		served = t.listenerCertificates(routeParent{key: key}, nil)
	}
	for _, p := range t.parents(o) {
		served = append(served, t.listenerCertificates(p, t.routeSpec(o).Hostnames)...)
	}
	for _, c := range served {
		if r := t.explainCertificate(c); r != nil {
			r.Name = "its TLS Secret"
			if t.viewer.CanRead(c.secret) { // one problem for all that share the Secret
				r.Resource, r.Namespace, r.Name = c.secret.Resource, c.secret.Namespace, c.secret.Name
			}
			add(r)
		}
	}
	return causes, notes
}

// explainCertificate returns a problem if c has a flaw, unless c has not expired and automatic HTTPS is replacing it.
// A flawless certificate whose issuer does not seem to be a public CA (c.Trust is set) gets a note,
// except in a list of objects. Otherwise the result is nil.
func (t *routeChecker) explainCertificate(c servedCertificate) *messages.Reason {
	switch flaw := c.Check(c.host, t.now); {
	case flaw == nil && (c.Trust == "" || t.forList):
		return nil
	case flaw == nil && c.automatic:
		return why.Done("was created by automatic HTTPS because no Secret had that name, with a certificate that %s", c.Trust)
	case flaw == nil:
		return why.Done("holds a certificate that %s", c.Trust)
	case flaw.Code != certcheck.Expired && ingressindex.AwaitsCertificate(t.snapshot, c.secret):
		return nil // automatic HTTPS reports a replacement that fails
	case flaw.Fatal:
		return why.Stuck(why.Code(flaw.Code), "holds a certificate that %s", flaw.Text)
	default:
		return why.Warn(why.Stuck(why.Code(flaw.Code), "holds a certificate that %s", flaw.Text))
	}
}
