//go:build integration

package clients_test

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestHelm runs the chart from "helm create" through its lifecycle. A local registry stands in for
// Docker Hub.
func TestHelm(t *testing.T) {
	t.Parallel()
	certs := t.TempDir()
	h := e2e.StartWith(t, lab.Options{Containerd: lab.StartContainerd(t), Flags: []string{"--certs-dir", certs}})
	docker := h.StartRegistry(certs, "docker.io", "http")
	e2e.PushImage(t, docker, "library/busybox:latest", "busybox")
	e2e.PushImage(t, docker, "library/nginx:1.26", "nginx")
	e2e.PushImage(t, docker, "library/nginx:1.28", "nginx")
	file := e2e.Kubeconfig(t, h)

	for _, program := range []string{"helm3", "helm4"} {
		t.Run(program, func(t *testing.T) {
			h := h.For(t)
			chart := filepath.Join(t.TempDir(), "web")
			helm := func(args ...string) string {
				t.Helper()
				return h.Exec(lab.Client(t, program), append(args, "--kubeconfig", file, "--namespace", program)...)
			}
			// checkRelease verifies the Helm revision, nginx's tag, the ready replicas and the list of Ingresses.
			checkRelease := func(revision, image, replicas, ingresses string) {
				t.Helper()
				var all []struct{ Name, Revision, Status string }
				if out := helm("list", "-o", "json"); json.Unmarshal([]byte(out), &all) != nil || len(all) != 1 || all[0].Revision != revision || all[0].Status != "deployed" {
					t.Errorf("want one deployed release at revision %s, got: %s", revision, out)
				}
				d := h.Troupe("get", "deployment", "web", "-n", program, "-o", "jsonpath={.spec.template.spec.containers[0].image} {.status.readyReplicas} {.status.updatedReplicas}")
				if want := fmt.Sprintf("nginx:%s %s %[2]s", image, replicas); d != want {
					t.Errorf("the deployment at revision %s: %s, want %s", revision, d, want)
				}
				if out := h.Troupe("get", "ingress", "-n", program, "-o", "name"); out != ingresses {
					t.Errorf("ingresses at revision %s: %q, want %q", revision, out, ingresses)
				}
			}

			helm("create", chart)
			helm("install", "web", chart, "--create-namespace", "--wait", "--set", "image.tag=1.28")
			checkRelease("1", "1.28", "1", "")
			if out := helm("test", "web", "--logs"); !strings.Contains(out, "Succeeded") {
				t.Errorf("the chart's own test:\n%s", out)
			}
			helm("upgrade", "web", chart, "--wait", "--set", "image.tag=1.26,replicaCount=2,ingress.enabled=true")
			checkRelease("2", "1.26", "2", "ingress.networking.k8s.io/web\n")
			helm("rollback", "web", "1", "--wait")
			checkRelease("3", "1.28", "1", "")
			helm("uninstall", "web", "--wait")
			h.Troupe("delete", "pod", "web-test-connection", "-n", program) // Helm leaves the pods of tests
			kinds := strings.Join(strings.Fields(h.Exec(lab.Kubectl(t), "--kubeconfig", file, "api-resources", "--namespaced", "--verbs=list", "-o", "name")), ",")
			lab.Eventually(t, e2e.Timeout, "nothing stays behind", func() error {
				var left []string
				for name := range strings.FieldsSeq(h.Troupe("get", kinds, "-n", program, "-o", "name")) {
					if !strings.HasPrefix(name, "event") && name != "configmap/kube-root-ca.crt" && name != "serviceaccount/default" {
						left = append(left, name)
					}
				}
				if len(left) > 0 {
					return fmt.Errorf("%v", left)
				}
				return nil
			})
		})
	}
}
