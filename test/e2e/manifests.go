package e2e

import (
	"fmt"
	"strconv"
	"strings"
)

// RCManifest is a ReplicationController whose pods have the label app=name.
func RCManifest(name string, replicas int, image string, args ...string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: ReplicationController
metadata: {name: %[1]s}
spec:
  replicas: %[2]d
  selector: {app: %[1]s}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 2
      containers: [{name: c, image: %[3]q, imagePullPolicy: IfNotPresent, args: %[4]s}]
`, name, replicas, image, yamlList(args))
}

// PodManifest is a Pod with one container, c. specLines are added to its spec.
func PodManifest(name, image string, args []string, specLines ...string) string {
	m := fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  terminationGracePeriodSeconds: 2
  containers: [{name: c, image: %q, imagePullPolicy: IfNotPresent, args: %s}]
`, name, image, yamlList(args))
	for _, l := range specLines {
		m += "  " + l + "\n"
	}
	return m
}

// ShellPodManifest is a Pod that runs a script and then an HTTP server.
// containerFields are added to its container.
func ShellPodManifest(name, script, containerFields string) string {
	return fmt.Sprintf(`---
apiVersion: v1
kind: Pod
metadata: {name: %s, labels: {app: %[1]s}}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: c, image: "troupe-test:1", command: [sh, -c, %q], %s}]
`, name, script+"; exec troupe-test serve", containerFields)
}

// WebManifest is a Deployment of HTTP servers and its Service, both named web. After
// SIGTERM a server keeps accepting for a moment, because closing a listener resets the
// connections in its accept queue.
func WebManifest(replicas int, image string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: %d
  selector: {matchLabels: {app: web}}
  strategy: {rollingUpdate: {maxUnavailable: 1, maxSurge: 1}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: c
        image: %q
        imagePullPolicy: IfNotPresent
        args: [serve, --grace, 1500ms]
        ports: [{name: http, containerPort: 8080}]
        readinessProbe: {httpGet: {path: /, port: http}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: http}]
`, replicas, image)
}

// WithLongShutdown makes the servers of a [WebManifest] accept for longer after SIGTERM.
// A terminating pod waits only for its own node's rules, and a busy node may update its
// rules later.
func WithLongShutdown(web string) string { return strings.Replace(web, "1500ms", "6s", 1) }

func yamlList(items []string) string {
	quoted := make([]string, len(items))
	for i, item := range items {
		quoted[i] = strconv.Quote(item)
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}
