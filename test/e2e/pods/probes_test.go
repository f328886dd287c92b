//go:build integration

package pods_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// readySince is when the pod last became Ready, or ceased to be.
func readySince(p *corev1.Pod) string {
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodReady {
			return fmt.Sprintf("%s since %s", c.Status, c.LastTransitionTime)
		}
	}
	return ""
}

// Readiness follows HTTP and exec probes, and does not flap when the agent restarts. A failed liveness probe
// restarts the container at the same pod IP.
func TestProbes(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test", "busybox")
	h.TroupeIn(`
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: c
    image: troupe-test
    ports: [{name: http, containerPort: 8080}]
    startupProbe: {tcpSocket: {port: http}, periodSeconds: 1, timeoutSeconds: 10, failureThreshold: 60}
    readinessProbe: {httpGet: {path: /ready, port: http}, periodSeconds: 1, timeoutSeconds: 10, failureThreshold: 1}
    livenessProbe: {httpGet: {path: /live, port: http}, periodSeconds: 1, timeoutSeconds: 10, failureThreshold: 2}
---
apiVersion: v1
kind: Pod
metadata: {name: file}
spec:
  containers:
  - name: c
    image: busybox
    command: [sh, -c, "touch /tmp/ready; exec sleep 3600"]
    env: [{name: FILE, value: /tmp/ready}]
    readinessProbe: {exec: {command: [cat, $(FILE)]}, periodSeconds: 1, timeoutSeconds: 10}
`, "apply", "-f", "-")
	ready := func(p *corev1.Pod) bool { return e2e.IsReady(p) }
	unready := func(p *corev1.Pod) bool { return p.Status.Phase == corev1.PodRunning && !e2e.IsReady(p) }
	before := e2e.WaitPod(t, h, "web", "is ready", ready)
	e2e.WaitPod(t, h, "file", "is ready", ready)
	// The troupe-test server responds with 200 on every path, until /set gives a path another status code.
	setStatusCode := func(path string, code int) {
		e2e.WaitHTTP(t, h, fmt.Sprintf("http://%s:8080/set?path=%s&code=%d", before.Status.PodIP, path, code))
	}

	setStatusCode("/ready", 503)
	e2e.WaitPod(t, h, "web", "is not ready", unready)
	h.Troupe("exec", "file", "--", "rm", "/tmp/ready")
	e2e.WaitPod(t, h, "file", "is not ready", unready)
	h.Troupe("exec", "file", "--", "touch", "/tmp/ready")
	other := e2e.WaitPod(t, h, "file", "is ready again", ready)
	setStatusCode("/ready", 200)
	before = e2e.WaitPod(t, h, "web", "is ready again", ready)

	h.Kill()
	h.Up()
	e2e.WaitPod(t, h, "web", "is ready after the agent's restart", ready)
	for name, was := range map[string]*corev1.Pod{"web": before, "file": other} {
		now := e2e.Pod(t, h, name)
		if readySince(now) != readySince(was) || now.Status.ContainerStatuses[0].RestartCount != 0 {
			t.Errorf("%s: %s, was %s: %s", name, readySince(now), readySince(was), e2e.ContainerStates(now))
		}
	}

	setStatusCode("/live", 500)
	after := e2e.WaitPod(t, h, "web", "is restarted", func(p *corev1.Pod) bool {
		return e2e.IsReady(p) && p.Status.ContainerStatuses[0].RestartCount == 1
	})
	if after.Status.PodIP != before.Status.PodIP {
		t.Errorf("address %s, was %s", after.Status.PodIP, before.Status.PodIP)
	}
	lab.Eventually(t, e2e.Timeout, "the events report the failed probes", func() error {
		out := h.Troupe("describe", "pod", "web")
		for _, line := range []string{
			"Readiness probe failed: HTTP probe failed with statuscode: 503",
			"Liveness probe failed: HTTP probe failed with statuscode: 500",
			"Container c failed liveness probe, will be restarted",
		} {
			if !strings.Contains(out, line) {
				return fmt.Errorf("no %q in\n%s", line, out)
			}
		}
		return nil
	})
}
