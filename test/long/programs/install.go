package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// module is a downloaded third-party Go module.
type module struct{ Dir, Version string }

// module downloads the version of path that the go.mod in test/long/programs/<dir> requires, so that the manifests
// match the built programs.
func (s site) module(dir, path string) (m module) {
	root, err := lab.Root()
	must.Succeed(s.t, err)
	c := exec.Command("go", "mod", "download", "-json", path)
	c.Dir, c.Stderr = filepath.Join(root, "test/long/programs", dir), os.Stderr
	out, err := c.Output()
	if err != nil {
		s.t.Fatalf("download %s: %v: %s", path, err, out)
	}
	must.Succeed(s.t, json.Unmarshal(out, &m))
	return m
}

func (m module) file(name string) string { return filepath.Join(m.Dir, name) }

// install installs a chart into a namespace of the release's name, and waits for it.
func (s site) install(release, chart, values string) {
	s.helm("install", release, chart, "--namespace", release, "--create-namespace", "--wait", "--timeout", waitTimeout.String(), "--set", values)
}

func (s site) helm(args ...string) {
	s.Exec(lab.Client(s.t, "helm3"), append(args, "--kubeconfig", s.kubeconfig)...)
}

func (s site) apply(manifest string) { s.TroupeIn(manifest, "apply", "-f", "-") }

func (s site) rolledOut(namespace, workload string) {
	s.Troupe("rollout", "status", workload, "-n", namespace, "--timeout", waitTimeout.String())
}

// web creates a Deployment and a Service for an add-on to act on. The pods respond with their names, and at /env
// with their environment, which includes the ConfigMap of the same name.
func (s site) web(name string, replicas int) {
	s.apply(fmt.Sprintf(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  replicas: %[2]d
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      containers:
      - name: web
        image: troupe-test:1
        envFrom: [{configMapRef: {name: %[1]s, optional: true}}]
---
apiVersion: v1
kind: Service
metadata: {name: %[1]s}
spec:
  selector: {app: %[1]s}
  ports: [{port: 80, targetPort: 8080}]
`, name, replicas))
	s.rolledOut("default", "deployment/"+name)
}
