//go:build integration

package upgrade_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// recorder is a pod that appends its preStop hook and its exit after SIGTERM to dir/log.
func recorder(name, priorityClass, dir string) string {
	return fmt.Sprintf(`---
apiVersion: v1
kind: Pod
metadata: {name: %[1]s}
spec:
  priorityClassName: %[2]q
  volumes: [{name: out, hostPath: {path: %[3]q}}]
  containers:
  - name: c
    image: busybox
    imagePullPolicy: Never
    command: [sh, -c, "trap 'sleep 1; echo %[1]s:exit >>/out/log; exit' TERM; touch /tmp/up; sleep 3600 & wait"]
    readinessProbe: {exec: {command: [test, -e, /tmp/up]}, periodSeconds: 1}
    lifecycle: {preStop: {exec: {command: [sh, -c, "echo %[1]s:preStop >>/out/log"]}}}
    volumeMounts: [{name: out, mountPath: /out}]
`, name, priorityClass, dir)
}

func TestVersionsAndShutdown(t *testing.T) {
	t.Parallel()
	// With Restart, the keeper, a helper process, starts a new agent whenever one exits.
	node := e2e.StartWith(t, lab.Options{Restart: true}, "busybox")

	t.Run("the Node shows the version", func(t *testing.T) {
		if out := node.For(t).Troupe("get", "nodes"); !regexp.MustCompile(` v1\.\d+\.\d+\+troupe\.[\w.-]+\n`).MatchString(out) {
			t.Errorf("want a version like v1.N.N+troupe.VERSION:\n%s", out)
		}
	})

	t.Run("a shutdown terminates pods by priority", func(t *testing.T) {
		h, dir := node.For(t), t.TempDir()
		h.Troupe("create", "priorityclass", "high", "--value=1000")
		h.TroupeIn(recorder("db", "high", dir)+recorder("app", "", dir)+recorder("agent", "system-node-critical", dir), "apply", "-f", "-")
		h.Troupe("wait", "--for=condition=Ready", "pods", "--all", "--timeout=3m")
		recorded := func() string {
			text, _ := os.ReadFile(filepath.Join(dir, "log")) // missing until a pod terminates
			return strings.Join(strings.Fields(string(text)), " ")
		}

		h.End() // the keeper restarts the agent
		h.Troupe("wait", "--for=condition=Ready", "pods", "--all", "--timeout=3m")
		if got := recorded(); got != "" {
			t.Fatalf("an agent restart terminated pods: %s", got)
		}
		lab.Eventually(t, e2e.Timeout, "the next agent is up", func() error {
			pid, err := os.ReadFile(filepath.Join(h.Run, "troupe.pid"))
			if err == nil {
				_, err = os.Readlink("/proc/" + strings.TrimSpace(string(pid)) + "/exe")
			}
			return err
		})

		// As in kubelet's graceful node shutdown, the lowest priority stops first.
		h.Down("--host-shutdown")
		if got, want := recorded(), "app:preStop app:exit db:preStop db:exit agent:preStop agent:exit"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}

		h.Reboot()
		h.Up()
		h.TroupeIn(e2e.PodManifest("new", "busybox", []string{"sleep", "3600"}), "apply", "-f", "-")
		for _, name := range []string{"app", "db", "agent", "new"} {
			e2e.WaitPod(t, h, name, "runs after the reboot", e2e.IsReady)
		}
	})

	t.Run("a newer data directory is refused", func(t *testing.T) {
		h := node.For(t)
		h.Down("--grace=1s")
		file := filepath.Join(h.Data, "agent.json")
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		var settings map[string]any
		if err := json.Unmarshal(text, &settings); err != nil {
			t.Fatal(err)
		}
		// Pretend that a later version has used a feature that this one lacks.
		delete(settings, "checksum")
		settings["requires"] = map[string]any{"features": []string{"Troupe/future"}, "version": "v9"}
		newer, err := json.Marshal(settings)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, newer, 0o644); err != nil {
			t.Fatal(err)
		}
		if _, stderr, code := h.TryUp(); code == 0 || !strings.Contains(stderr, "too old for the data directory") || !strings.Contains(stderr, "uses Troupe/future: install v9 or newer") {
			t.Errorf("exit code %d: %s", code, stderr)
		}
	})
}
