package certificates

import (
	"testing"

	"github.com/troupe-sh/troupe/api/certificate"
)

func TestOnlyANewCertificateForASharedDomainWaits(t *testing.T) {
	const limit = 40
	for name, c := range map[string]struct {
		issued         map[string]int // by namespace
		renewal, waits bool
	}{
		"at the limit":       {issued: map[string]int{"a": limit, "b": 0}, waits: true},
		"below the limit":    {issued: map[string]int{"a": limit - 1, "b": limit}},
		"a renewal":          {issued: map[string]int{"a": limit, "b": 0}, renewal: true},
		"the only namespace": {issued: map[string]int{"a": limit}},
	} {
		r := recordSummary{certificate.Record{Namespace: "a", Order: &certificate.Order{Renewal: c.renewal}}, []string{"example.org"}}
		if got := (domainUsage{"example.org": c.issued}).obstacle(r, limit); (got != nil) != c.waits {
			t.Errorf("%s: got the obstacle %v, want one: %t", name, got, c.waits)
		}
	}
}
