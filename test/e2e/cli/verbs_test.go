//go:build integration

package cli_test

import (
	"bufio"
	"fmt"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// The troupe CLI offers kubectl's commands. This test runs the everyday ones on a ReplicationController of three
// pods.
func TestTheVerbsOfKubectl(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	manifest := repo.Path("examples/nginx/nginx.yaml")
	if out := h.Troupe("apply", "-f", manifest); !strings.Contains(out, "replicationcontroller/nginx created") {
		t.Fatalf("apply: %s", out)
	}
	all := e2e.WaitReady(t, h, "nginx", 3)
	page := e2e.WaitHTTP(t, h, "http://"+all[0].Status.PodIP+"/")
	if !strings.Contains(page, "Welcome to nginx!") {
		t.Errorf("want nginx's welcome page, got:\n%s", page)
	}
	name := all[0].Name
	if out := h.Troupe("get", "pods", "-o", "wide", "-l", "app=nginx"); strings.Count(out, "1/1") != 3 || !strings.Contains(out, all[0].Status.PodIP) || !strings.Contains(out, h.Name) {
		t.Errorf("want three ready pods with IP and node, got:\n%s", out)
	}
	if out := h.Troupe("describe", "pod", name); !strings.Contains(out, "Started") || !strings.Contains(out, "Scheduled") || !strings.Contains(out, "nginx") {
		t.Errorf("describe pod lacks its events or image:\n%s", out)
	}
	if out := h.Troupe("describe", "rc", "nginx"); !strings.Contains(out, "SuccessfulCreate") || !strings.Contains(out, "3 Running") {
		t.Errorf("describe rc lacks its event or pod count:\n%s", out)
	}
	if out := h.Troupe("describe", "node", h.Name); !strings.Contains(out, name) || !strings.Contains(out, "cpu") {
		t.Errorf("describe node lacks its pod or resources:\n%s", out)
	}
	lab.Eventually(t, e2e.Timeout, "the access log has the request", func() error {
		if out := h.Troupe("logs", name); !strings.Contains(out, `"GET / HTTP/1.1" 200`) {
			return fmt.Errorf("%s", out)
		}
		return nil
	})

	if out := h.Troupe("exec", name, "--", "cat", "/etc/hostname"); strings.TrimSpace(out) != name {
		t.Errorf("exec printed %q, want the pod's name", out)
	}
	if out := h.TroupeIn("some words", "exec", "-i", name, "--", "wc", "-c"); strings.TrimSpace(out) != "10" {
		t.Errorf("exec -i counted %q bytes, want 10", out)
	}
	if _, stderr, code := h.TryTroupe("", "exec", name, "--", "sh", "-c", "echo wrong >&2; exit 7"); code != 7 || !strings.Contains(stderr, "wrong") {
		t.Errorf("exec of a command that fails: code %d, %q", code, stderr)
	}

	h.Troupe("scale", "rc", "nginx", "--replicas=5")
	e2e.WaitReady(t, h, "nginx", 5)
	h.Troupe("scale", "rc", "nginx", "--replicas=1")
	if left := e2e.WaitReady(t, h, "nginx", 1); left[0].Status.PodIP == "" {
		t.Errorf("the remaining pod has no IP: %+v", left[0])
	}
	h.Troupe("delete", "-f", manifest)
	e2e.WaitReady(t, h, "nginx", 0)
}

// "get -w" must show both the first and the last phase of the pod p, whose container exits immediately with code 0.
func TestWatchShowsAPodsLife(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	c := h.TroupeCommand(t.Context(), "get", "pods", "-w", "-o", `jsonpath={.metadata.name} {.status.phase}{"\n"}`)
	out, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Process.Kill(); _ = c.Wait() }()
	h.TroupeIn(e2e.PodManifest("first", "troupe-test", nil), "apply", "-f", "-")
	seen, lines := map[string]bool{}, bufio.NewScanner(out)
	for lines.Scan() && !strings.HasPrefix(lines.Text(), "first ") { // the first pod's line proves that the watch has started
	}
	h.TroupeIn(e2e.PodManifest("p", "troupe-test", []string{"exit", "0"}, "restartPolicy: Never"), "apply", "-f", "-")
	for lines.Scan() {
		seen[lines.Text()] = true
		if lines.Text() == "p Succeeded" {
			break
		}
	}
	if !seen["p Pending"] || !seen["p Succeeded"] {
		t.Errorf("the watch showed %v, want p Pending and p Succeeded", seen)
	}
}
