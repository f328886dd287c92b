//go:build integration && long

package registries_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

// registryIP is not a loopback address, for which containerd would relax TLS.
const registryIP = "192.0.2.1"

// site is a network namespace without outside links. It has registries and one client: Troupe or containerd's CRI.
type site struct {
	t          *testing.T
	host       *lab.Host
	certsDir   string
	registries int
}

func newSite(t *testing.T) *site {
	s := &site{t: t, certsDir: t.TempDir()}
	s.host = e2e.NewHost(t, lab.Options{Programs: harness.Programs(t), Flags: []string{"--certs-dir", s.certsDir}})
	s.host.Exec("ip", "address", "add", registryIP+"/32", "dev", "lo")
	return s
}

// startDaemon runs a program until the test ends, and prints the end of its log after a failure.
func (s *site) startDaemon(name string, args ...string) {
	var log bytes.Buffer
	daemon := s.host.Command(s.t.Context(), name, args...)
	daemon.Stdout, daemon.Stderr = &log, &log
	must.Succeed(s.t, daemon.Start())
	s.t.Cleanup(func() {
		_ = daemon.Wait() // the test's context has killed it
		if s.t.Failed() {
			s.t.Logf("log of %s:\n%s", daemon, log.Bytes()[max(0, log.Len()-8*kib):])
		}
	})
}

// writeFile also creates the file's directory, and returns the file's path.
func writeFile(t *testing.T, dir, name, text string) string {
	t.Helper()
	file := filepath.Join(dir, name)
	must.Succeed(t, os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o600))
	return file
}
