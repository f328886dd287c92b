package doctor

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

func TestRegistrySettingsAreChecked(t *testing.T) {
	const mirror, hub = `[host."https://cache.test"]`, `"https://index.docker.io/v1/": {}`
	for what, c := range map[string]struct {
		registry, file, logins string
		status                 Status
		found                  string
	}{
		"a syntax error":           {"a.test", "server = http://a.test", "", Warn, "hosts.toml is invalid and ignored: line 1"},
		"no logins":                {"docker.io", mirror, "", OK, "valid"},
		"a mirror without a login": {"docker.io", mirror, hub, Warn, "mirror cache.test has none"},
		"a default mirror":         {"_default", mirror, hub, Warn, "mirror cache.test has none"},
		"both logins":              {"docker.io", mirror, hub + `, "*.test": {}`, OK, "valid"},
	} {
		dir := t.TempDir()
		err := os.CopyFS(dir, fstest.MapFS{
			c.registry + "/hosts.toml": {Data: []byte(c.file)},
			"auth.json":                {Data: []byte(`{"auths": {` + c.logins + `}}`)},
		})
		if err != nil {
			t.Fatal(err)
		}
		e := &examination{Probe: Machine{}, Subject: Subject{CertsDir: dir, RegistryAuth: filepath.Join(dir, "auth.json")}}
		if got := registrySettings(t.Context(), e); got.Status != c.status || !strings.Contains(got.Found, c.found) {
			t.Errorf("%s: got %+v, want %s with %q", what, got, c.status, c.found)
		}
	}
}
