package issuer_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/cluster/issuer"
	"github.com/troupe-sh/troupe/test/lab/acmetest"
)

func cloudflareSettings() certificate.DNS {
	return certificate.DNS{Provider: certificate.Cloudflare, Token: acmetest.CloudflareToken, Zones: []string{acmetest.Zone}}
}

// The issuer writes DNS-01 records through a fake of Cloudflare's API. It must avoid needless requests, honour
// Retry-After, and keep the API token out of its messages. The fake has only the zone example.test, and stores its
// records in dns. SetOutage replaces its responses.
func TestCloudflare(t *testing.T) {
	dns := acmetest.StartDNS(t, acmetest.Loopback())
	dns.SetNameServer("ns.test")
	dns.SetAddress("ns.test", loopback)
	api := acmetest.NewCloudflare(dns)
	options := issuer.Options{DNSPort: portOf(dns.Addr), ProviderTransport: api}
	certIssuer, settings := issuer.New(options), certificate.ACME{Resolver: dns.Addr, DNS: cloudflareSettings()}
	challenges := []certificate.Challenge{{Host: "a.example.test", Value: "one"}, {Host: "a.example.test", Value: "two"}}
	// check publishes the challenges. It expects a problem that contains want ("<nil>" for none), and that number of
	// API requests.
	check := func(want string, requests int) {
		t.Helper()
		before := api.Requests()
		checked := certIssuer.Check(t.Context(), settings, challenges, certificate.Cluster{})
		if got := fmt.Sprint(checked.Problem); !strings.Contains(got, want) || strings.Contains(got, settings.DNS.Token) || api.Requests()-before != requests {
			t.Errorf("%s after %d requests, want %q after %d", got, api.Requests()-before, want, requests)
		}
	}
	// One request looks up the zone, and one adds each record. The issuer then remembers that it wrote them.
	check("<nil>", 3)
	check("<nil>", 0)
	certIssuer = issuer.New(options) // finds that the records exist
	check("<nil>", 3)

	api.SetOutage(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "<html>", http.StatusBadGateway) })
	if certIssuer.CleanUp(t.Context(), settings.DNS, challenges) == nil {
		t.Error("a failed deletion is not reported")
	}
	check("is unavailable for the update of _acme-challenge.a.example.test (HTTP 502)", 1)
	api.SetOutage(nil)
	// Delete the second record, repeat that, then delete both.
	for _, left := range []int{1, 1, 0} {
		if err := certIssuer.CleanUp(t.Context(), settings.DNS, challenges[left:]); err != nil || dns.TXTRecords() != left {
			t.Errorf("%d records, want %d: %v", dns.TXTRecords(), left, err)
		}
	}

	settings.DNS.Zones = []string{"a.example.test"}
	check("check that a.example.test is a zone there", 1)
	settings.DNS.Token = "revoked-secret"
	check("Invalid access token", 1)
	api.SetOutage(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"errors": [{"message": %q}]}`, r.Header.Get("Authorization"))
	})
	check("Bearer [token]", 1)
	api.SetOutage(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "300")
		w.WriteHeader(http.StatusTooManyRequests)
	})
	check("rate limit", 1)
	check("rate limit", 0)
}
