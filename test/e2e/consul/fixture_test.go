//go:build integration && long

package consul_test

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

const service = "troupe-" + lab.ClusterName

// fromPage returns the first submatch of pattern in the manual's page.
func fromPage(t *testing.T, pattern string) string {
	t.Helper()
	page, err := os.ReadFile(repo.Path("docs/operate/consul.md"))
	if err != nil {
		t.Fatal(err)
	}
	return submatch(t, pattern, string(page))
}

func submatch(t *testing.T, pattern, text string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if match == nil {
		t.Fatalf("no match for %s in:\n%s", pattern, text)
	}
	return match[1]
}

// fixture is a cluster, initially without nodes, and its Consul.
type fixture struct {
	*lab.Cluster
	consul    *lab.SecureConsul
	policy    string // the page's
	secret    string // the contents of tokenFile
	tokenFile string
}

// newFixture starts a Consul server that requires TLS and an ACL token. The token has the manual's policy.
func newFixture(t *testing.T, c *lab.Cluster) *fixture {
	t.Helper()
	f := &fixture{Cluster: c, consul: c.Net.StartSecureConsul(), tokenFile: filepath.Join(t.TempDir(), "the node's token")} // a shell needs it quoted
	f.policy = strings.ReplaceAll(fromPage(t, `(service "troupe-main".*\n.*)`), "troupe-main", service)
	f.replaceToken(t, f.policy)
	return f
}

func (f *fixture) replaceToken(t *testing.T, rules string) {
	t.Helper()
	f.secret = f.consul.NewToken(t, rules)
	if err := os.WriteFile(f.tokenFile, []byte(f.secret), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (f *fixture) flags() []string {
	return []string{
		"--cluster", lab.ClusterName, "--consul", f.consul.URL, "--consul-token", f.tokenFile,
		"--consul-ca", f.consul.CA, "--consul-cert", f.consul.Cert, "--consul-key", f.consul.Key, "--consul-server-name", lab.ConsulServerName,
	}
}

// hostWithConsul returns a host whose agent will get the Consul flags.
func (f *fixture) hostWithConsul(name string) *lab.Host {
	h := f.Host(name)
	h.Options.Flags = append(h.Options.Flags, f.flags()...)
	return h
}

func (f *fixture) put(t *testing.T, path string, body any) {
	t.Helper()
	if err := f.consul.Call(http.MethodPut, path, body, nil); err != nil {
		t.Fatal(err)
	}
}

// up expects "troupe up" to succeed without a warning about Consul.
func up(t *testing.T, h *lab.Host, flags ...string) {
	t.Helper()
	if out, stderr, code := h.TryUp(flags...); code != 0 || strings.Contains(stderr, "cannot use Consul") {
		t.Fatalf("up on %s: exit code %d, want 0 and no warning about Consul:\n%s%s", h.Name, code, out, stderr)
	}
}

// expectUp expects "troupe up" to exit with wantCode and to print want on standard error.
func expectUp(t *testing.T, h *lab.Host, wantCode int, want string, flags ...string) {
	t.Helper()
	if out, stderr, code := h.TryUp(flags...); code != wantCode || !strings.Contains(stderr, want) {
		t.Fatalf("up on %s: exit code %d, want %d and %q:\n%s%s", h.Name, code, wantCode, want, out, stderr)
	}
}

// waitForReports waits until why, doctor and the metric report a failure with that cause on each
// host, or no failure if cause is empty.
func (f *fixture) waitForReports(t *testing.T, server *lab.Host, cause string, hosts ...*lab.Host) {
	t.Helper()
	failing := cause != ""
	metric, finding := "troupe_consul_up 1", `OK +discovery .*Consul at `
	if failing {
		metric, finding = "troupe_consul_up 0", `WARN +discovery .*`+cause
	}
	for _, h := range hosts {
		e2e.WaitOutput(t, server, "\n"+metric, "get", "--raw", "/api/v1/nodes/"+h.Name+"/proxy/metrics")
		lab.Eventually(t, e2e.Timeout, fmt.Sprintf("%s reports the failure %q", h.Name, cause), func() error {
			why, _, _ := server.TryTroupe("", "why", "node", h.Name, "-o", "json")
			doctor, _, _ := h.TryTroupe("", "doctor", "--data-dir", h.Data, "--run-dir", h.Run)
			if strings.Contains(why+doctor, f.secret) {
				t.Fatalf("a report contains the ACL token:\n%s%s", why, doctor)
			}
			if strings.Contains(why, "ConsulFailing") != failing || !strings.Contains(why, cause) {
				return errors.New(why)
			}
			if !regexp.MustCompile(finding).MatchString(doctor) {
				return errors.New(doctor)
			}
			return nil
		})
	}
}

// runPod starts a pod on node and reads its log through server, which needs the node's address.
func runPod(t *testing.T, server, node *lab.Host, name string) {
	t.Helper()
	node.LoadImages("troupe-test")
	server.TroupeIn(e2e.PodManifest(name, "troupe-test", nil, "nodeSelector: {kubernetes.io/hostname: "+node.Name+"}"), "apply", "-f", "-")
	e2e.WaitOutput(t, server, name+" listens", "logs", name)
}
