package certificate_test

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/certificate"
)

var validSettings = map[string]string{
	"issuer": "acme", "directory": "https://ca.test/dir", "agree-to-terms": "true", "eab-key-id": "id", "eab-key": "a+b/cw==\n", "resolver": "fd00::1",
	"dns-server": "ns.test", "dns-zones": "Example.org., lab.example.org", "dns-namespaces": "web", "tsig-name": "key.", "tsig-secret": "c2VjcmV0",
}

// The key for ACME external account binding (EAB) becomes unpadded base64url. Port 53, the namespace limit of 50 and
// hmac-sha256 are defaults.
func TestSettingsAreNormalized(t *testing.T) {
	s, err := certificate.SettingsOf(certificate.NewSettingsSecret(validSettings))
	a := s.ACME
	if err != nil || a.EABKey != "a-b_cw" || a.Resolver != "[fd00::1]:53" || a.DNS.Server != "ns.test:53" || a.NamespaceLimit != 50 || a.DNS.Algorithm != "hmac-sha256" {
		t.Fatalf("the settings are not normalized: %+v, %v", s, err)
	}
	for host, zone := range map[string]string{"example.org": "example.org", "*.lab.example.org": "lab.example.org", "badexample.org": ""} {
		if got := a.DNS.Zone(host); got != zone {
			t.Errorf("zone of %s: %q, want %q", host, got, zone)
		}
	}
	hosts := []string{"a.example.org", "b.test"}
	if !slices.Equal(a.DNS.Hosts("web", hosts), hosts[:1]) || a.DNS.Hosts("other", hosts) != nil {
		t.Error("DNS-01 is not restricted to its zones and namespaces")
	}
}

func TestInvalidSettingsNameTheKey(t *testing.T) {
	for _, test := range [][2]string{
		{"issuer", ""},
		{"emial", "a@b.test"},
		{"directory", ""},
		{"directory", "http://ca.test"},
		{"directory", "https://user:SECRET@ca.test"},
		{"agree-to-terms", "false"},
		{"email", "Admin <a@b.test>"},
		{"eab-key-id", ""},
		{"eab-key", "SECRET!"},
		{"ca-bundle", "text"},
		{"namespace-limit", "0"},
		{"resolver", "host:99999"},
		{"dns-server", ""},
		{"dns-zones", "*.example.org"},
		{"dns-namespaces", "a,,b"},
		{"tsig-algorithm", "hmac-md5"},
		{"tsig-secret", "SECRET!"},
	} {
		values := maps.Clone(validSettings)
		values[test[0]] = test[1]
		_, err := certificate.SettingsOf(certificate.NewSettingsSecret(values))
		if err == nil || !strings.Contains(err.Error(), test[0]) || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("%s=%q: got %v, want an error that names the key and no secret", test[0], test[1], err)
		}
	}
}

// Certificates with the same window must renew on all of its days. A window that is far too early or too late must
// cause neither an immediate renewal nor an expiry. A renewal is at least an hour after the issuance, and before the
// last 5% of the lifetime, here 4.5 days.
func TestRenewalsSpreadOverTheWindowAndStayInTheLifetime(t *testing.T) {
	const day = 24 * time.Hour
	random, now := rand.New(rand.NewPCG(1, 2)), time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	days := map[int]bool{}
	for n := range 500 {
		i := certificate.Issued{KeyPair: certificate.KeyPair{Chain: strconv.Itoa(n)}, Obtained: now, Expires: now.Add(90 * day)}
		i.RenewWithin(now.Add(54*day), now.Add(60*day))
		days[int(i.RenewAt.Sub(now)/day)] = true

		start := now.Add(time.Duration(random.IntN(400)-200) * day)
		i.RenewWithin(start, start.Add(time.Duration(random.IntN(400))*day))
		if i.RenewAt.Before(now.Add(time.Hour)) || i.RenewAt.After(i.Expires.Add(-4*day)) {
			t.Fatalf("a window from %s gives %s", start, i.RenewAt)
		}
	}
	if got := slices.Sorted(maps.Keys(days)); !slices.Equal(got, []int{54, 55, 56, 57, 58, 59}) {
		t.Errorf("renewals on the days %v, want 54 to 59", got)
	}
}

// Troupe may replace or delete a managed Secret, so one that a user or cert-manager has taken over must not count.
func TestOnlyTheOriginalSecretIsManaged(t *testing.T) {
	issued := certificate.Issued{KeyPair: certificate.KeyPair{Chain: "chain", Key: "key"}}
	original := issued.Secret("web", "tls", nil)
	copied, overwritten, adopted := original.DeepCopy(), original.DeepCopy(), original.DeepCopy()
	copied.Namespace, overwritten.Data["tls.crt"], adopted.Annotations["cert-manager.io/certificate-name"] = "other", []byte("own"), "shop"
	if !certificate.Managed(original) || certificate.Managed(copied) || certificate.Managed(overwritten) || certificate.Managed(adopted) {
		t.Error("the wrong Secrets count as managed")
	}
}
