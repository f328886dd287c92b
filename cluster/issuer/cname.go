package issuer

import (
	"context"
	"strings"

	"github.com/miekg/dns"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api/certificate"
)

// A CNAME at _acme-challenge.HOST can delegate a host's DNS-01 challenge to a zone that the cluster can
// update. This file follows such CNAMEs to find where the TXT record must be written.

const (
	maxCNAMEs = 8
	cnameRule = "a CNAME there must lead to _acme-challenge.NAME, with NAME in --dns-zones"
)

// findAliases maps each host whose challenge is delegated to the host that it is delegated to
// ([certificate.Challenge.Alias]).
func (i *Issuer) findAliases(ctx context.Context, settings certificate.ACME, dnsHosts []string) (map[string]string, error) {
	if len(dnsHosts) == 0 {
		return nil, nil
	}
	if err := i.checkSlots.acquire(ctx); err != nil {
		return nil, err
	}
	defer i.checkSlots.release(ctx)
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	c := checker{options: i.options, resolver: newResolver(settings.Resolver)}
	aliases := map[string]string{}
	for _, host := range dnsHosts {
		host = strings.TrimPrefix(host, "*.")
		switch alias := c.followCNAMEs(ctx, settings.DNS, host); alias {
		case "":
			return nil, &certificate.Error{Problem: certificate.Problemf(certificate.WrongDNS, "the leader's resolver finds no usable CNAME at %s%s: %s", challengePrefix, host, cnameRule)}
		case host: // not delegated
		default:
			aliases[host] = alias
		}
	}
	return aliases, nil
}

// followCNAMEs returns the host in settings.Zones whose challenge record validates host, or "".
//
// A tenant may control a CNAME, so no name other than a challenge record is a valid target. Within
// the zones such a CNAME is ignored: it usually comes from a wildcard, which the TXT record overrides.
func (c checker) followCNAMEs(ctx context.Context, settings certificate.DNS, host string) (writableHost string) {
	name := challengePrefix + host
	for range maxCNAMEs {
		candidate, isChallenge := strings.CutPrefix(name, challengePrefix)
		zone := settings.Zone(candidate)
		writable := isChallenge && zone != "" && len(validation.IsDNS1123Subdomain(candidate)) == 0
		switch {
		case writable:
			writableHost = candidate
			name = c.cnameInZone(ctx, settings, zone, name)
		case writableHost != "" || name == "": // the chain has ended, or leads to a record that must not be written
			return writableHost
		default: // outside the zones so far: follow the CNAME through the resolver
			target, _ := c.resolver.LookupCNAME(ctx, dns.Fqdn(name)) // the caller reports a missing CNAME
			name = normalizeName(target)
		}
	}
	return writableHost
}

// cnameInZone returns the target of a CNAME, or "". It ignores errors: a leader that cannot
// query the name servers can still obtain certificates, and the self-check reports the cause.
func (c checker) cnameInZone(ctx context.Context, settings certificate.DNS, zone, name string) string {
	ctx, cancel := context.WithTimeout(ctx, 2*probeTimeout)
	defer cancel()
	var records []dns.RR
	if settings.Server != "" {
		records, _ = query(ctx, settings.Server, name, dns.TypeCNAME)
	} else if servers, _ := c.nameServers(ctx, settings, zone); len(servers) > 0 {
		records, _ = c.queryHost(ctx, servers[0], name, dns.TypeCNAME)
	}
	for _, record := range records {
		if cname, ok := record.(*dns.CNAME); ok {
			return normalizeName(cname.Target)
		}
	}
	return ""
}
