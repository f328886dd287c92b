package issuer

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/troupe-sh/troupe/api/certificate"
)

// This file is the DNS-01 self-check: it verifies that a challenge's TXT record has propagated.

// checkNameServers looks for a TXT record on the primary server, if any, and on each name server
// of the zone. It queries no recursive resolver for the record, which would cache its absence.
func (c checker) checkNameServers(ctx context.Context, settings certificate.DNS, r txtRecord) *certificate.Problem {
	advice := "check that " + settings.Provider + " hosts the zone " + r.zone + "; " + cnameRule
	if settings.Server != "" {
		advice = "check the transfers of zone " + r.zone
		if err := r.findIn(query(ctx, settings.Server, r.name, dns.TypeTXT)); err != nil {
			return problemf(certificate.WrongDNS, "DNS server %s accepted the TXT record %s but does not serve it (%v): check for a delegation at that name; %s", settings.Server, r.name, err, cnameRule)
		}
	}
	names, err := c.nameServers(ctx, settings, r.zone)
	if err != nil {
		return problemf(certificate.WrongDNS, "%s does not list the name servers of %s (%v)", cmp.Or(settings.Server, "the leader's resolver (see --resolver)"), r.zone, err)
	}
	for _, name := range names {
		if err := r.findIn(c.queryHost(ctx, name, r.name, dns.TypeTXT)); err != nil {
			return problemf(certificate.WrongDNS, "name server %s does not serve the TXT record %s yet (%v): %s", name, r.name, err, advice)
		}
	}
	return nil
}

// nameServers returns the sorted names in a zone's NS records.
func (c checker) nameServers(ctx context.Context, settings certificate.DNS, zone string) (names []string, _ error) {
	if settings.Server == "" {
		records, err := c.resolver.LookupNS(ctx, dns.Fqdn(zone))
		if err != nil {
			return nil, withoutAddresses(err)
		}
		for _, ns := range records {
			names = append(names, normalizeName(ns.Host))
		}
	} else {
		records, err := query(ctx, settings.Server, zone, dns.TypeNS)
		if err != nil {
			return nil, err
		}
		for _, record := range records {
			if ns, ok := record.(*dns.NS); ok {
				names = append(names, normalizeName(ns.Ns))
			}
		}
	}
	slices.Sort(names)
	return names, nil
}

func normalizeName(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }

// findIn returns an error unless the result of a query has r.
func (r txtRecord) findIn(records []dns.RR, err error) error {
	for _, record := range records {
		if txt, ok := record.(*dns.TXT); ok && strings.Join(txt.Txt, "") == r.value {
			return nil
		}
	}
	return cmp.Or(err, errors.New("no such record"))
}

// queryHost queries the first address of a name server that responds.
func (c checker) queryHost(ctx context.Context, host, name string, kind uint16) (_ []dns.RR, firstErr error) {
	addrs, err := c.resolve(ctx, host)
	if err != nil {
		return nil, withoutAddresses(err)
	}
	for _, addr := range addrs {
		records, err := query(ctx, netip.AddrPortFrom(addr, c.options.DNSPort).String(), name, kind)
		if err == nil {
			return records, nil
		}
		firstErr = cmp.Or(firstErr, err)
	}
	return nil, firstErr
}

// query sends a non-recursive DNS query over TCP and returns the answer section.
func query(ctx context.Context, server, name string, kind uint16) ([]dns.RR, error) {
	request := new(dns.Msg).SetQuestion(dns.Fqdn(name), kind)
	request.RecursionDesired = false
	response, _, err := (&dns.Client{Net: "tcp", Timeout: probeTimeout}).ExchangeContext(ctx, request, server)
	if err != nil {
		return nil, withoutAddresses(err)
	}
	return response.Answer, nil
}
