//go:build integration

package clients_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// sleepyTemplate has a Deployment and a StatefulSet, each with a Service named after its kind. Both "sleep":
// Troupe stops their pods after a second without connections, and starts them for the next one.
const sleepyTemplate = `{{- range list "Deployment" "StatefulSet" }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ lower . }}, labels: {note: {{ $.Values.note }} } }
spec: {selector: {app: {{ lower . }} }, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: apps/v1
kind: {{ . }}
metadata:
  name: {{ lower . }}
  annotations: {troupe.sh/scale-to-zero-after: 1s, note: {{ $.Values.note }} }
spec:
  replicas: {{ $.Values.replicas }}
  selector: {matchLabels: {app: {{ lower . }} } }
  template:
    metadata: {labels: {app: {{ lower . }} } }
    spec:
      containers: [{name: c, image: "troupe-test:1", args: [serve, -text, {{ $.Values.text }} ]}]
{{- end }}
`

func writeSleepyChart(t *testing.T) string {
	chart := t.TempDir()
	if err := os.Mkdir(filepath.Join(chart, "templates"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"Chart.yaml":          "{apiVersion: v2, name: sleepy, version: 1.0.0}",
		"values.yaml":         "{note: first, text: one, replicas: 1}",
		"templates/apps.yaml": sleepyTemplate,
	} {
		if err := os.WriteFile(filepath.Join(chart, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return chart
}

// TestHelmWaitsForSleepingWorkloads runs each Helm command with --wait while the workloads sleep.
// Their idle period is shorter than Helm 3's polling interval, so they also fall asleep while it waits.
func TestHelmWaitsForSleepingWorkloads(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	kubeconfig, chart := e2e.Kubeconfig(t, h), writeSleepyChart(t)
	for _, program := range []string{"helm3", "helm4"} {
		t.Run(program, func(t *testing.T) {
			t.Parallel()
			h := h.For(t)
			h.Namespace = program
			helm := func(args ...string) {
				t.Helper()
				h.Exec(lab.Client(t, program), append(args, "--wait", "--timeout", e2e.Timeout.String(), "--kubeconfig", kubeconfig, "--namespace", program)...)
			}

			helm("install", "app", chart, "--create-namespace")
			since := waitAsleep(t, h)
			for _, note := range []string{"note=first", "note=second"} {
				helm("upgrade", "app", chart, "--set", note)
				if now := waitAsleep(t, h); now != since {
					t.Errorf("an upgrade with %s woke a workload: they slept since %s, and now since %s", note, since, now)
				}
			}
			expectText(t, h, "one")

			waitAsleep(t, h)
			helm("upgrade", "app", chart, "--set", "text=two,replicas=2")
			if got := h.Troupe("get", "deployments,statefulsets", "-o", "jsonpath={.items[*].status.updatedReplicas}"); got != "2 2" {
				t.Errorf("updated replicas when the upgrade has finished: %q, want 2 each", got)
			}
			waitAsleep(t, h)
			expectText(t, h, "two")

			waitAsleep(t, h)
			helm("rollback", "app", "1")
			waitAsleep(t, h)
			expectText(t, h, "one")

			waitAsleep(t, h)
			helm("uninstall", "app")
			if left := h.Troupe("get", "deployments,statefulsets,services", "-o", "name"); left != "" {
				t.Errorf("left after the uninstall: %s", left)
			}
		})
	}
}

// waitAsleep waits until both workloads sleep and have no pods, and returns since when they sleep.
func waitAsleep(t *testing.T, h *lab.Host) (since string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, "both workloads sleep", func() error {
		since = h.Troupe("get", "deployments,statefulsets", "-o", `jsonpath={.items[*].metadata.annotations.troupe\.sh/sleeping-since}`)
		if pods := h.Troupe("get", "pods", "-o", "name"); len(strings.Fields(since)) != 2 || pods != "" {
			return fmt.Errorf("sleeping since %q, pods %q", since, pods)
		}
		return nil
	})
	return since
}

// expectText sends one request to each Service, without a retry. The first line of the response is the server's -text
// argument, which is the chart's value "text".
func expectText(t *testing.T, h *lab.Host, want string) {
	t.Helper()
	client := h.HTTP()
	client.Timeout = e2e.Timeout
	for _, service := range []string{"deployment", "statefulset"} {
		response, err := client.Get("http://" + h.Troupe("get", "service", service, "-o", "jsonpath={.spec.clusterIP}") + "/")
		if err != nil {
			t.Fatalf("the first request to the %s: %v", service, err)
		}
		var got string
		_, err = fmt.Fscanln(response.Body, &got)
		if response.Body.Close(); err != nil || got != want {
			t.Errorf("the %s responds with %q (%v), want %q", service, got, err, want)
		}
	}
}
