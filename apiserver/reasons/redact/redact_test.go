package redact_test

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/apiserver/reasons/redact"
)

func TestCredentialsAreMasked(t *testing.T) {
	for _, format := range []string{
		"postgres://app:%s@db:5432/shop", "redis://:%s@cache", "app:%s@tcp(db)/shop", "PGPASSWORD=%s psql -h db", "host=db password=%s user=app",
		"a: 1\n  db_password: %s\nb: 2", "password: |\n  %s\n", "secret_key = %s", `{"apiKey":"%s","a":1}`, `{"token": "%s"}`, "'dbpassword' => '%s',",
		"define('DB_PASSWORD', '%s');", "requirepass %s\nport 1", "masterauth %s", "server --db-password %s --port 1", "CREATE USER a PASSWORD '%s';",
		"<password>%s</password>", "redis-cli -h a -a %s ping", "mysql -u a -p%s db", "curl -u ann:%s http://a",
		"mysqldump -p%s shop >$(mktemp -p/backup)", "MAILGUN_KEY=%s", "APP_KEYS=%s", "adminPass: %s", "https://hooks.slack.com/services/%s",
		"-----BEGIN EC PRIVATE KEY-----\n%s\n-----END EC PRIVATE KEY-----",
	} {
		for _, secret := range []string{"hunter2", "p@ss/w0rd#"} {
			if got, want := new(redact.Masker).Text(strings.Replace(format, "%s", secret, 1)), strings.Replace(format, "%s", "<masked-1>", 1); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	}
}

func TestConfigurationIsKept(t *testing.T) {
	for _, text := range []string{
		"  proxy_pass http://api:8080/;", "fastcgi_pass php:9000;", "postgres://app:$(PASSWORD)@db/shop", `PGPASSWORD="$DB_PASS" psql`, "PASSWORD_FILE=/a/b",
		"ALLOW_EMPTY_PASSWORD=yes", `password authentication failed for user "app"`, "secretName: db", "secret:\n  name: db", "bypass: cache",
		"GET http://web:5173/@vite/client", "Basic authentication failed", "topologyKey: zone", "ProxyPass http://api/", "ssl_certificate_key /certs/tls.key;", "TLS_KEY=/certs/tls.key",
	} {
		if got := new(redact.Masker).Text(text); got != text {
			t.Errorf("%q became %q", text, got)
		}
	}
}

// The numbers let a reader compare credentials without seeing them. A trailing newline, a common mistake, is pointed
// out.
func TestEqualCredentialsGetTheSameNumber(t *testing.T) {
	var m redact.Masker
	got := append(m.Arguments([]string{"redis-cli", "-a", "a", "--token", "b", "c"}), m.Value("DB_PASS", "a\n"), m.Value("URL", "x://u:b@h"))
	if want := "redis-cli -a <masked-1> --token <masked-2> c <masked-1, then white space> x://u:<masked-2>@h"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}

func TestErrorMessagesStayReadable(t *testing.T) {
	const message = "open /run/password: permission denied, using password="
	if got := new(redact.Masker).Prose(message + "hunter2"); got != message+"<masked-1>" {
		t.Errorf("got %q", got)
	}
}

func TestLoggedCredentialsAreMasked(t *testing.T) {
	for line, want := range map[string]string{
		`{'PASSWORD': 'sunshine', 'HOST': 'db'}`:   `{'PASSWORD': '<masked-1>', 'HOST': 'db'}`,
		`{ password: 'sunshine', port: 5432 }`:     `{ password: '<masked-1>', port: 5432 }`,
		`{"password"=>"sunshine"}`:                 `{"password"=>"<masked-1>"}`,
		`{:password=>"sunshine"}`:                  `{:password=>"<masked-1>"}`,
		"GENERATED ROOT PASSWORD: sunshine\nready": "GENERATED ROOT PASSWORD: <masked-1>\nready",
		"[password] => sun shine;1\nready":         "[password] => <masked-1>\nready",
		"[password] => sunshine":                   "[password] => <masked-1>",
		"\x1b[Ktoken\x1b[m\x1b[K=sunshine":         "token=<masked-1>",
		"\x1b[36mtoken\x1b[0m=sunshine":            "token=<masked-1>",
	} {
		if got := new(redact.Masker).Prose(line); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestErrorsAboutCredentialsAreKept(t *testing.T) {
	for _, line := range []string{
		"Access denied for user 'ann' (using password: YES)",
		"cannot read password: permission denied",
		"cannot open '/run/password': No such file or directory",
		"KeyError: 'DB_PASSWORD'",
		"SyntaxError: unexpected token: 'else'",
		`cannot find secret: "db"`,
	} {
		if got := new(redact.Masker).Prose(line); got != line {
			t.Errorf("%q became %q", line, got)
		}
	}
}

// Replacer masks further occurrences of earlier masked values. 5432 stays because it is shorter
// than 6 bytes, and postgres because it is part of the argument, which is public. Only 256 KiB of values are
// searched.
func TestCopiesAreMasked(t *testing.T) {
	var m redact.Masker
	m.Value("DB_PASSWORD", "hunter2")
	m.Value("CHAT_WEBHOOK", "https://chat.test/hooks/0123456789abcdef")
	for _, secret := range []string{"hunter2-long", `p@ss"word`, "line-one\nline-two\n", "x://u:pw@host", "5432", "postgres"} {
		m.Mask(secret)
	}
	copies, complete := m.Replacer("postgres:17")
	for _, text := range []string{"hunter2", "hunter2-long", `p@ss\"word`, "line-two", "x://u:pw@host", "hooks/0123456789abcdef"} {
		if got := copies.Replace(m.Prose(text)); !strings.HasPrefix(got, "<masked-") || !strings.HasSuffix(got, ">") {
			t.Errorf("%q became %q", text, got)
		}
	}
	if got := copies.Replace("postgres:5432"); got != "postgres:5432" || !complete {
		t.Errorf("got %q, complete: %t", got, complete)
	}
	m.Mask(strings.Repeat("a", 1<<20))
	if _, complete := m.Replacer(""); complete {
		t.Error("a skipped value is not reported")
	}
}

// A node shortens a container's last line before a server can mask it.
func TestTheRestOfACutValueIsMasked(t *testing.T) {
	var m redact.Masker
	m.Mask("plum-tree-4711")
	copies, _ := m.Replacer("")
	if got, want := copies.Replace("a plum-tr… b …ee-4711 c tree…"), "a <masked>… b …<masked> c tree…"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTokensAreRecognizedWithoutAName(t *testing.T) {
	const token = "0123456789abcdefghij"
	for _, prefix := range []string{"Bearer ", "Basic ", "IDENTIFIED BY ", "eyJa.b.", "ghp_", "gho_", "ghu_", "ghs_", "ghr_", "glpat-", "xoxb-", "sk-", "sk_"} {
		if got := new(redact.Masker).Prose(prefix + token); strings.Contains(got, token) {
			t.Errorf("got %q, want it masked", got)
		}
	}
}

func TestAPasswordCanLookLikeAPortAndPath(t *testing.T) {
	var m redact.Masker
	if got := m.Value("PASSWORD", "42/xYz") + " " + m.Text("token=42/xYz"); got != "<masked-1> token=<masked-1>" {
		t.Errorf("got %q, want both masked", got)
	}
}

// Field keeps the last 100 bytes of the parent's name.
func TestAFieldKeepsOnlyTheEndOfALongParent(t *testing.T) {
	if got := redact.Field(strings.Repeat("a.", 1000)+"basicAuth", "secret"); len(got) > 200 || !strings.HasSuffix(got, ".basicAuth.secret") {
		t.Errorf("got %q", got)
	}
}

func TestCopiesMasksTheGivenSecrets(t *testing.T) {
	copies, complete := new(redact.Masker).Copies([]string{"hunter2-long", "hunter2", "postgres"}, "postgres:17")
	const want = "<masked-1> postgres <masked-3>"
	if got := copies.Replace("hunter2 postgres hunter2-long"); got != want || !complete {
		t.Errorf("got %q, complete: %t; want %q", got, complete, want)
	}
}
