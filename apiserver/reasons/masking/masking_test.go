package masking_test

import (
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/apiserver/reasons/masking"
)

func TestChangesAreMasked(t *testing.T) {
	for _, c := range []struct{ path, value, want string }{
		{"spec.replicas", `10000000`, `10000000`},
		{"env[DB_PASSWORD].value", `"sunshine"`, `"<masked>"`},
		{"env", `[{"name":"DB_PASSWORD","value":"sunshine"}]`, `[{"name":"DB_PASSWORD","value":"<masked>"}]`},
		{"args", `["--token","sunshine"]`, `["--token","<masked>"]`},
		{"args", `["--port","80…`, `["--port","80…`},
		{"env", `[{"name":"DB_PASSWORD","value":"sunsh…`, `[{"name":"DB_PASSWORD=<masked>`},
		{"status.message", `"open /run/password: permission denied"`, `"open /run/password: permission denied"`},
	} {
		if got := (masking.Filter{}).Change(c.path, c.value); got != c.want {
			t.Errorf("%s: got %s, want %s", c.path, got, c.want)
		}
	}
}

func TestALoggedPrivateKeyIsMasked(t *testing.T) {
	got := masking.Filter{}.Lines([]string{"-----BEGIN EC PRIVATE KEY-----", "c2VjcmV0", "a2V5==", "-----END EC PRIVATE KEY-----", "ready"})
	if want := []string{"-----BEGIN EC PRIVATE KEY-----", "<masked>", "<masked>", "-----END EC PRIVATE KEY-----", "ready"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func BenchmarkText(b *testing.B) {
	for name, line := range map[string]string{
		"ordinary":   `10.244.0.1 - - [02/Jan/2027:14:52:04 +0000] "GET /cart HTTP/1.1" 200 615 "-" "Mozilla/5.0"`,
		"suspicious": `2027-01-02 14:52:04.123 UTC [41] FATAL:  password authentication failed for user "shopper"`,
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				masking.Filter{}.Text(line)
			}
		})
	}
}
