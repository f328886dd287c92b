//go:build integration

package observability_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// why waits until the output of "troupe why" contains all of want in order, ignoring differences in
// whitespace.
func why(t *testing.T, h *lab.Host, args string, want ...string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, "troupe why "+args+" tells", func() error {
		said, warned, code := h.TryTroupe("", append([]string{"why"}, strings.Fields(args)...)...)
		rest := strings.Join(strings.Fields(said), " ")
		for _, w := range want {
			_, after, ok := strings.Cut(rest, w)
			if !ok || code != 0 {
				return fmt.Errorf("%q is missing: exit code %d, %s%s", w, code, said, warned)
			}
			rest = after
		}
		return nil
	})
}

const waiting = `
apiVersion: v1
kind: Pod
metadata: {name: large}
spec:
  containers: [{name: c, image: troupe-test, resources: {requests: {memory: 900Gi}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: misnamed}
spec:
  containers: [{name: c, image: "127.0.0.1:1/no/such:1"}]
---
apiVersion: v1
kind: Pod
metadata: {name: unset}
spec:
  volumes: [{name: settings, configMap: {name: settings}}]
  containers: [{name: c, image: troupe-test, volumeMounts: [{name: settings, mountPath: /settings}]}]
---
apiVersion: v1
kind: Pod
metadata: {name: crash}
spec:
  containers: [{name: c, image: busybox, command: [sh, -c, "echo no database; exit 3"]}]
---
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: ConfigMap
metadata: {namespace: shop, name: claim, finalizers: [example.com/hold]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: c
        image: troupe-test
        readinessProbe: {httpGet: {path: /ready, port: 8080}, periodSeconds: 1}
`

// "troupe why" explains the state of an object, or lists all problems. Each pod in waiting is stuck for another reason.
// The Deployment web is healthy until its probe moves to 8081, because troupe-test listens only on 8080.
func TestWhy(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	h.TroupeIn(waiting, "apply", "-f", "-")
	why(t, h, "pod/large", "pod large is Pending: 1 node lacks memory (needs 900Gi, and the largest node has ")
	why(t, h, "pod misnamed", "pod misnamed is not ready", "container c cannot pull image 127.0.0.1:1/no/such:1: ", "next try in")
	why(t, h, "pod unset", "pod unset is Pending: config map settings, which it mounts, does not exist", "next try in")
	why(t, h, "pod crash", "container c has exited with code 3", "last output: no database", "next try in")
	why(t, h, "deployment web", "deployment web is complete: its pod is ready (since ")

	h.Troupe("delete", "namespace", "shop", "--wait=false")
	why(t, h, "namespace shop", "namespace shop is blocked from deletion by finalizer example.com/hold on config map claim")

	h.Troupe("patch", "deployment", "web", "-p", `{"spec":{"template":{"spec":{"containers":[{"name":"c","readinessProbe":{"httpGet":{"port":8081}}}]}}}}`)
	why(t, h, "deploy/web", "deployment web is rolling out: ", "replica set web-", "pod web-", "container c is failing its readiness probe: ")
	// Check each separately: they are sorted by severity, which changes over time.
	why(t, h, "-A", "pod/large")
	why(t, h, "-A", "deployment/web", "container c is failing its readiness probe")
	why(t, h, "-A", "namespace/shop")
}

// "troupe why" explains the pods of another node, and reports when that node is unreachable.
func TestWhyOfAnotherMachine(t *testing.T) {
	t.Parallel()
	// The cluster has one server and one worker. Pods stay bound to an unreachable node for five minutes.
	c := e2e.StartDetectingCluster(t, 1, 1, "unreachable: 5m")
	server, other := c.Hosts[0], c.Hosts[1]
	other.LoadImages("troupe-test")
	server.TroupeIn(e2e.PodManifest("misnamed", "127.0.0.1:1/no/such:1", nil, "nodeName: "+other.Name), "apply", "-f", "-")
	server.TroupeIn(e2e.PodManifest("web", "troupe-test", nil, "nodeName: "+other.Name), "apply", "-f", "-")
	why(t, server, "pod misnamed", "container c cannot pull image")
	why(t, server, "pod web", "pod web is ready")
	server.Troupe("label", "pod", "web", "app=web")
	server.Troupe("expose", "pod", "web", "--port=80", "--target-port=3000")
	server.Troupe("create", "rolebinding", "ann", "--clusterrole=view", "--user=ann")
	why(t, server, "service web --as=ann", "has targetPort 3000", "it listens on 8080")
	e2e.WaitOutput(t, server, "node/pods/default.web", "trace", "pod/web", "--all", "--as=ann")
	other.Freeze()
	t.Cleanup(other.Thaw)
	why(t, server, "pod web", "pod web is on node "+other.Name+", which is unreachable", "node "+other.Name+" is unreachable")
}
