package issuer

import (
	"cmp"
	"context"

	"github.com/troupe-sh/troupe/api/certificate"
)

const challengePrefix = "_acme-challenge."

// txtRecord is the record of a DNS-01 challenge. Its names have no trailing dot.
type txtRecord struct{ zone, name, value string }

// challengeRecord returns the TXT record that answers c. Its zone is empty if no configured zone covers
// the challenge any more.
func challengeRecord(d certificate.DNS, c certificate.Challenge) txtRecord {
	host := cmp.Or(c.Alias, c.Host)
	return txtRecord{d.Zone(host), challengePrefix + host, c.Value}
}

// zoneWriter changes TXT records. Each call is safe to repeat, and affects one value, because a
// host and its wildcard share the name of their records.
type zoneWriter interface {
	add(context.Context, txtRecord) error
	remove(context.Context, txtRecord) error
}

// zoneWriter returns the writer for the DNS settings. A provider's client is reused, because it remembers
// written records and rate limits.
func (i *Issuer) zoneWriter(d certificate.DNS) zoneWriter {
	if d.Provider == "" {
		return rfc2136{d}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if p := i.provider; p == nil || p.name != d.Provider || p.token != d.Token {
		i.provider = newProviderClient(d, i.options.ProviderTransport)
	}
	return i.provider
}

// CleanUp implements [certificate.Issuer].
func (i *Issuer) CleanUp(ctx context.Context, d certificate.DNS, challenges []certificate.Challenge) error {
	if err := i.checkSlots.acquire(ctx); err != nil {
		return err
	}
	defer i.checkSlots.release(ctx)
	for _, c := range challenges {
		if r := challengeRecord(d, c); r.zone != "" {
			if err := i.zoneWriter(d).remove(ctx, r); err != nil {
				return err
			}
		}
	}
	return nil
}
