//go:build integration

package issuer_test

import (
	"testing"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/test/lab/acmetest"
)

// A host can delegate its challenge by a CNAME, but only to an _acme-challenge name in the configured zone,
// example.test. Any other target, such as the apex or _dmarc, must be refused before an order is placed. Pebble is
// Let's Encrypt's test CA; the fixture is in pebble_test.go.
func TestDNS01AndCNAMEsWithPebble(t *testing.T) {
	for _, writer := range []string{"Cloudflare", "RFC 2136"} {
		t.Run(writer, func(t *testing.T) {
			t.Parallel()
			s := startSite(t, nil)
			s.dns.SetNameServer("ns.test")
			s.dns.SetAddress("ns.test", loopback)
			if writer == "Cloudflare" {
				s.account.DNS, s.options.ProviderTransport = cloudflareSettings(), acmetest.NewCloudflare(s.dns)
			}
			for name, target := range map[string]string{
				"*.tunnel.example.test":               "tunnel.test",
				"_acme-challenge.inside.example.test": "_acme-challenge.alias.example.test",
				"_acme-challenge.outside.test":        "hop.test",
				"hop.test":                            "_acme-challenge.ALIAS.example.test",
				"_acme-challenge.apex.test":           "example.test",
				"_acme-challenge.mail.test":           "_dmarc.example.test",
				"_acme-challenge.star.test":           "_acme-challenge.*.example.test",
				"_acme-challenge.loop.test":           "_acme-challenge.loop.test",
			} {
				s.dns.SetCNAME(name, target)
			}
			hosts := []string{"*.example.test", "example.test", "a.tunnel.example.test", "*.inside.example.test", "outside.test"}
			// obtain completes an order and verifies its certificate. The second list permits DNS-01 for all hosts, and
			// "" means that no certificate is being renewed. Each s.leader() is a new Issuer.
			_, order := s.obtain(hosts, hosts, "")
			for _, c := range order.Challenges {
				if (c.Alias == "alias.example.test") != (c.Host == "inside.example.test" || c.Host == "outside.test") {
					t.Errorf("%s has the alias %q", c.Host, c.Alias)
				}
			}
			if err := s.leader().CleanUp(t.Context(), s.account.DNS, order.Challenges); err != nil {
				t.Error(err)
			}
			for _, host := range []string{"apex.test", "mail.test", "star.test", "loop.test", "missing.test"} {
				_, err := s.leader().Place(t.Context(), s.account, []string{host}, []string{host}, "")
				wantError(t, err, certificate.WrongDNS, "no usable CNAME at _acme-challenge."+host)
			}
			if s.dns.TXTRecords() != 0 || s.pebble.Orders() != 1 {
				t.Errorf("%d TXT records are left after %d orders, want none after one order", s.dns.TXTRecords(), s.pebble.Orders())
			}
		})
	}
}
