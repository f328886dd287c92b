package redact_test

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/apiserver/reasons/redact"
)

// Braces enclose what must be masked.
func TestVariablesAreJudgedByNameAndFormat(t *testing.T) {
	for _, variable := range []string{
		"DB_HOST=databse", "PGHOST=elasticsearch", "LOG_LEVEL=warning", "NODE_ENV=production", "POSTGRES_USER=shopper", "POSTGRES_DB=orders",
		"TZ=Europe/Berlin", "CACHE=redis:6379", "PGDATA=/var/lib/data", "WORKERS=4", "ALLOW_EMPTY_PASSWORD=yes", "DB_PASSWORD_FILE=/run/secrets/db",
		"KEYCLOAK_URL=https://login.example.org/realms/shop", "EMPTY=",
		"DB_PASSWORD={sunshine}", "DB_PASSWORD={$UNSHINE}", "DB_PASSWORD={/run/away}", "PASSWORD_DB={sunshine}", "ADMIN_PIN={1234}", "APIKEY={12345}",
		"BASIC_AUTH={admin:1234}", "UNKNOWN={sunshine}", "API_USER={AC81f0c2d97be34a65}", "DB_CONNECTION={Server=db;Pwd=sunshine}",
		"DATABASE_URL=postgres://shop:{p@ss/word}@db:5432/shop?sslmode=disable", "DATABASE_URL={postgres://shop:sun?shine@db/shop}",
		"REDIS=redis://:{sunshine}@cache", "SENTRY_DSN=https://{sunshine}@sentry.test/1", "API=https://api.test/v1?sig={sunshine}&page=2",
		"PING_URL={https://ping.test/5f1c0e9a7b3d42c6}", "WEBHOOK_URL={https://chat.test/sunshine}",
	} {
		name, want, _ := strings.Cut(variable, "=")
		value := want
		if before, rest, found := strings.Cut(want, "{"); found {
			secret, after, _ := strings.Cut(rest, "}")
			value, want = before+secret+after, before+"<masked-1>"+after
		}
		if got := new(redact.Masker).Variable(name, value); got != want {
			t.Errorf("%s=%s: got %q, want %q", name, value, got, want)
		}
	}
}
