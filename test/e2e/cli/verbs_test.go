//go:build integration

package cli_test

import (
	"bufio"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

func TestTheVerbsOfKubectl(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	manifest := filepath.Join("..", "..", "..", "examples", "nginx", "nginx.yaml")
	if out := h.Troupe("apply", "-f", manifest); !strings.Contains(out, "replicationcontroller/nginx created") {
		t.Fatalf("apply: %s", out)
	}
	all := e2e.WaitReady(t, h, "nginx", 3)
	page := e2e.WaitHTTP(t, h, "http://"+all[0].Status.PodIP+"/")
	if !strings.Contains(page, "Welcome to nginx!") {
		t.Errorf("page:\n%s", page)
	}
	name := all[0].Name
	if out := h.Troupe("get", "pods", "-o", "wide", "-l", "app=nginx"); strings.Count(out, "1/1") != 3 || !strings.Contains(out, all[0].Status.PodIP) || !strings.Contains(out, h.Name) {
		t.Errorf("get pods:\n%s", out)
	}
	if out := h.Troupe("describe", "pod", name); !strings.Contains(out, "Started") || !strings.Contains(out, "Scheduled") || !strings.Contains(out, "nginx") {
		t.Errorf("describe pod:\n%s", out)
	}
	if out := h.Troupe("describe", "rc", "nginx"); !strings.Contains(out, "SuccessfulCreate") || !strings.Contains(out, "3 Running") {
		t.Errorf("describe rc:\n%s", out)
	}
	if out := h.Troupe("describe", "node", h.Name); !strings.Contains(out, name) || !strings.Contains(out, "cpu") {
		t.Errorf("describe node:\n%s", out)
	}
	lab.Eventually(t, e2e.Timeout, "the access log has the request", func() error {
		if out := h.Troupe("logs", name); !strings.Contains(out, `"GET / HTTP/1.1" 200`) {
			return fmt.Errorf("%s", out)
		}
		return nil
	})

	if out := h.Troupe("exec", name, "--", "cat", "/etc/hostname"); strings.TrimSpace(out) != name {
		t.Errorf("exec: %q", out)
	}
	if out := h.TroupeIn("some words", "exec", "-i", name, "--", "wc", "-c"); strings.TrimSpace(out) != "10" {
		t.Errorf("exec -i: %q", out)
	}
	if _, said, code := h.TryTroupe("", "exec", name, "--", "sh", "-c", "echo wrong >&2; exit 7"); code != 7 || !strings.Contains(said, "wrong") {
		t.Errorf("exec of a command that fails: code %d, %q", code, said)
	}

	h.Troupe("scale", "rc", "nginx", "--replicas=5")
	e2e.WaitReady(t, h, "nginx", 5)
	h.Troupe("scale", "rc", "nginx", "--replicas=1")
	if left := e2e.WaitReady(t, h, "nginx", 1); left[0].Status.PodIP == "" {
		t.Errorf("pod left: %+v", left[0])
	}
	h.Troupe("delete", "-f", manifest)
	e2e.WaitReady(t, h, "nginx", 0)
}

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
	for lines.Scan() && !strings.HasPrefix(lines.Text(), "first ") { // it watches
	}
	h.TroupeIn(e2e.PodManifest("p", "troupe-test", []string{"exit", "0"}, "restartPolicy: Never"), "apply", "-f", "-")
	for lines.Scan() {
		seen[lines.Text()] = true
		if lines.Text() == "p Succeeded" {
			break
		}
	}
	if !seen["p Pending"] || !seen["p Succeeded"] {
		t.Errorf("seen: %v", seen)
	}
}
