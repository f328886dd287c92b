//go:build integration

package cli_test

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

// TestCommandsThroughAKubeconfig runs each kind of connection with KUBECONFIG and no socket. By default, the CLI uses
// the agent's unix socket. The kubeconfig is for the user admin. The pod serves its /etc over HTTP.
func TestCommandsThroughAKubeconfig(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	h.TroupeIn(e2e.PodManifest("web", "busybox", []string{"httpd", "-f", "-p", "80", "-h", "/etc"}), "apply", "-f", "-")
	e2e.WaitPod(t, h, "web", "runs", e2e.IsReady)
	e2e.WaitOutput(t, h, "localhost", "exec", "web", "--", "wget", "-qO-", "http://127.0.0.1/hosts")
	kubeconfig := e2e.Kubeconfig(t, h)

	command := func(args ...string) *exec.Cmd {
		c := h.TroupeCommand(t.Context(), args...)
		c.Env = append(c.Env, "TROUPE_SOCKET=", "KUBECONFIG="+kubeconfig)
		return c
	}
	expect := func(want string, args ...string) {
		t.Helper()
		if out, err := command(args...).CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			t.Fatalf("troupe %v: %v, no %q in:\n%s", args, err, want, out)
		}
	}
	// serve starts a command that listens, and returns the URL in its first line.
	serve := func(args ...string) string {
		t.Helper()
		c := command(args...)
		c.Stderr = t.Output()
		out, err := c.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Wait() }) // the end of the test's context kills it
		line, err := bufio.NewReader(out).ReadString('\n')
		address := regexp.MustCompile(`127\.0\.0\.1:\S+`).FindString(line)
		if address == "" {
			t.Fatalf("troupe %v printed %q: %v", args, line, err)
		}
		return "http://" + address
	}

	expect("https://", "cluster-info")
	expect("admin", "auth", "whoami")
	expect("ann", "auth", "whoami", "--as", "ann")
	expect("node "+h.Name, "version")
	// Only administrators can list credentials, so impersonation must apply here too. "ID" is a column heading.
	expect("ID", "credential", "ls", "--as", "ann", "--as-group", "system:masters")
	if out, err := command("credential", "ls", "--as", "ann").CombinedOutput(); err == nil || !strings.Contains(string(out), `"ann" is not in the group system:masters`) {
		t.Errorf("credentials as another user: %v: %s", err, out)
	}
	expect("web", "exec", "web", "--", "hostname")
	token := strings.TrimSpace(h.Troupe("create", "token", "default"))
	expect("set", "config", "set-credentials", "ci", "--token", token)
	account := "system:serviceaccount:" + h.Namespace + ":default"
	expect(account, "auth", "whoami", "--user", "ci")
	if out, err := command("actors", "--user", "ci").CombinedOutput(); err == nil || !strings.Contains(string(out), account) {
		t.Errorf("a gRPC call with a token that has no permissions: %v: %s", err, out)
	}
	copied := filepath.Join(t.TempDir(), "hostname")
	expect("", "cp", "web:/etc/hostname", copied)
	if text, err := os.ReadFile(copied); err != nil || strings.TrimSpace(string(text)) != "web" {
		t.Errorf("cp: %q, %v", text, err)
	}

	proxy := serve("proxy", "--port", "0", "--reject-paths", "^$")
	expect("web", "--server", proxy, "exec", "web", "--", "hostname")
	for url, want := range map[string]string{
		serve("port-forward", "web", ":80", "--address", "127.0.0.1") + "/hostname": "web",
		serve("dashboard"):           "<title>Overview",
		proxy + "/api/v1/namespaces": h.Namespace,
	} {
		if page := e2e.WaitHTTP(t, h, url); !strings.Contains(page, want) {
			t.Errorf("%s: no %q in:\n%s", url, want, page)
		}
	}
}
