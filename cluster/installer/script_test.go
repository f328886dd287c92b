//go:build integration

package installer

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

// TestJoinScript runs the install command with curl and sh, on a host where Troupe v1.2.3 appears to be installed.
// test/e2e/install covers a fresh host. newFixture (installer_test.go) starts an HTTPS server that offers v1.2.3 and
// accepts only validToken. The fake troupe prints its arguments after "ran:". With a wrong pin, curl fails, but the
// pipeline succeeds because sh gets an empty script.
func TestJoinScript(t *testing.T) {
	bin := t.TempDir()
	for _, name := range []string{"troupe", "trouped"} {
		script := "#!/bin/sh\n" + `if [ "$1" = version ]; then echo "Client: troupe v1.2.3, Kubernetes API"; else echo "ran: $*"; fi`
		if err := os.WriteFile(filepath.Join(bin, name), []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for name, c := range map[string]struct {
		arch, version, token, pin string
		want                      string
		fails                     bool
	}{
		"the same version joins":  {want: "ran: up --detach --join " + validToken + " --name n2"},
		"another version is kept": {version: "v1.0.0", want: "Troupe v1.2.3 is already installed, and the server runs v1.0.0", fails: true},
		"another architecture":    {arch: "riscv64", want: "the server has programs for Linux/riscv64, but this host is", fails: true},
		"an invalid token":        {token: "expired", want: "troupe: the join token is not valid", fails: true},
		"another server's key":    {pin: "sha256//" + strings.Repeat("A", 43) + "=", want: "public key does not match"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, c.arch)
			var requests atomic.Int32
			f.config.ValidToken = func(token string) bool {
				requests.Add(1)
				return token == validToken
			}
			f.config.Version = cmp.Or(c.version, f.config.Version)
			offer := f.offer(t)
			sh := exec.Command("sh", "-c", fmt.Sprintf("curl -sSk --pinnedpubkey %s -H '%s: %s' %s | sh -s -- --name n2",
				cmp.Or(c.pin, offer.Pin), offer.Header, cmp.Or(c.token, validToken), offer.URL))
			sh.Env = []string{"PATH=" + bin + ":/usr/bin:/bin"}
			out, err := sh.CombinedOutput()
			if (err != nil) != c.fails || !strings.Contains(string(out), c.want) {
				t.Errorf("want %q, got %v: %s", c.want, err, out)
			}
			if c.pin != "" && requests.Load() != 0 {
				t.Error("curl sent the token to a server with another key")
			}
		})
	}
}

// --release-key demands signed programs, which a server's archive does not provide. The test cuts the shell functions
// out of joinScript, and calls the download step alone.
func TestAHostWithAReleaseKeyRefusesTheProgramsOfAServer(t *testing.T) {
	_, script, _ := strings.Cut(joinScript, "<<'END'\n")
	functions, _, _ := strings.Cut(script, "\nmain() {")
	for _, flags := range []string{"--release-key file", "--name n2 --release-key=file"} {
		out, err := exec.Command("sh", "-euc", functions+"version=v1.2.3; install_from_server "+flags).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "install the signed release v1.2.3") {
			t.Errorf("%s: want a refusal, got %v: %s", flags, err, out)
		}
	}
}
