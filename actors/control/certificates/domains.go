package certificates

import (
	"slices"
	"strings"
	"time"

	"golang.org/x/net/publicsuffix"

	"github.com/troupe-sh/troupe/api/certificate"
)

// Let's Encrypt issues 50 new certificates a week for a registered domain, such as example.org; renewals are exempt.
// This file keeps one namespace from taking all of them while another uses the domain too.

const domainPeriod = 7 * 24 * time.Hour

// domainLimit returns a namespace's new certificates for a shared domain in a domainPeriod: 40 by default. It grows
// with the limit on orders, for a domain whose limit the CA has raised.
func domainLimit(settings certificate.ACME) int {
	return max(settings.NamespaceLimit, certificate.DefaultNamespaceLimit) * 4 / 5
}

// limitedDomains returns the registered domains against which a record's desired certificate counts.
func limitedDomains(r *certificate.Record) (domains []string) {
	if r.Issuer != certificate.LetsEncrypt {
		return nil
	}
	for _, host := range r.Hosts {
		domain, err := publicsuffix.EffectiveTLDPlusOne(strings.TrimPrefix(host, "*."))
		if err == nil && !slices.Contains(domains, domain) {
			domains = append(domains, domain)
		}
	}
	return domains
}

// countIssuance records that the current order has yielded a certificate.
func (p *reconciliation) countIssuance() {
	if domains := limitedDomains(p.record); len(domains) > 0 && !p.record.Order.Renewal {
		p.record.Issuances = append(p.record.Issuances, certificate.Issuance{At: p.now, Domains: domains})
	}
}

// domainUsage counts new certificates, issued or ordered, by domain and namespace. Every namespace that
// uses a domain has an entry.
type domainUsage map[string]map[string]int

func (u domainUsage) add(namespace string, domains []string, n int) {
	for _, domain := range domains {
		if u[domain] == nil {
			u[domain] = map[string]int{}
		}
		u[domain][namespace] += n
	}
}

// addRecord counts a record's certificates. Its actor removes the issuances that no longer count.
func (u domainUsage) addRecord(r recordSummary) {
	u.add(r.Namespace, r.domains, 0)
	if r.Order != nil && r.Order.Admitted {
		u.addOrder(r)
	}
	for _, issuance := range r.Issuances {
		u.add(r.Namespace, issuance.Domains, 1)
	}
}

func (u domainUsage) addOrder(r recordSummary) {
	if !r.Order.Renewal {
		u.add(r.Namespace, r.domains, 1)
	}
}

// obstacle returns why a record's order must wait, or nil.
func (u domainUsage) obstacle(r recordSummary, limit int) *certificate.Problem {
	for _, domain := range r.domains {
		shared := len(u[domain]) > 1
		if shared && !r.Order.Renewal && u[domain][r.Namespace] >= limit {
			return new(certificate.Problemf(certificate.NamespaceLimit,
				"namespace %s has reached its share of Let's Encrypt's limit for %s (%d new certificates in 7 days): wait, or raise --namespace-limit of \"troupe https acme\"", r.Namespace, domain, limit))
		}
	}
	return nil
}
