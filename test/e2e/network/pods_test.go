//go:build integration

package network_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
)

// "troupe-test serve", the image's default, responds on port 8080 with "host: POD" and "from: CLIENT-ADDRESS". "check"
// prints the response from a URL, and "signals" only waits. The pod range is 10.244.0.0/16.
func TestPodConnectivity(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	h.TroupeIn(`apiVersion: v1
kind: Pod
metadata: {name: two, labels: {app: two}}
spec:
  volumes: [{name: shared, emptyDir: {}}]
  containers:
  - {name: server, image: troupe-test, imagePullPolicy: IfNotPresent, args: [serve, --udp, "9000"], volumeMounts: [{name: shared, mountPath: /a}]}
  - {name: other, image: troupe-test, imagePullPolicy: IfNotPresent, args: [signals], volumeMounts: [{name: shared, mountPath: /b}]}
`, "apply", "-f", "-")
	two := e2e.WaitReady(t, h, "two", 1)[0]
	h.TroupeIn(e2e.RCManifest("one", 1, "troupe-test", "serve"), "apply", "-f", "-")
	one := e2e.WaitReady(t, h, "one", 1)[0]

	// Host → pod: the source is the node's own address in the pod network, not translated.
	page := e2e.WaitHTTP(t, h, "http://"+two.Status.PodIP+":8080/")
	if !strings.Contains(page, "host: two\n") {
		t.Errorf("the response is not from the expected pod:\n%s", page)
	}
	// Containers of a pod share the network, and their volume.
	if out := h.Troupe("exec", "two", "-c", "other", "--", "troupe-test", "check", "http://127.0.0.1:8080/"); !strings.Contains(out, "host: two") {
		t.Errorf("from the other container: %s", out)
	}
	h.Troupe("exec", "two", "-c", "server", "--", "sh", "-c", "echo shared > /a/file")
	if out := h.Troupe("exec", "two", "-c", "other", "--", "cat", "/b/file"); strings.TrimSpace(out) != "shared" {
		t.Errorf("file of the other container: %q", out)
	}
	if ipc := h.Troupe("exec", "two", "-c", "other", "--", "readlink", "/proc/self/ns/ipc"); ipc != h.Troupe("exec", "two", "-c", "server", "--", "readlink", "/proc/self/ns/ipc") {
		t.Errorf("IPC namespaces differ: %s", ipc)
	}
	// Pod → pod without translation; pod → itself; pod → host.
	out := h.Troupe("exec", one.Name, "--", "troupe-test", "check", "http://"+two.Status.PodIP+":8080/")
	if !strings.Contains(out, "from: "+one.Status.PodIP+":") {
		t.Errorf("pod to pod, from %s:\n%s", one.Status.PodIP, out)
	}
	h.Troupe("exec", "two", "-c", "server", "--", "troupe-test", "check", "http://"+two.Status.PodIP+":8080/")
	// An unassigned pod address is unreachable.
	if _, _, code := h.TryTroupe("", "exec", one.Name, "--", "troupe-test", "check", "http://10.244.255.250:80/"); code == 0 {
		t.Errorf("a dead pod address answers")
	}
	if out := h.Troupe("exec", one.Name, "--", "hostname"); strings.TrimSpace(out) != one.Name {
		t.Errorf("hostname = %q, want the pod's name", out)
	}
}

func TestHostPorts(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	m := strings.Replace(e2e.PodManifest("p", "troupe-test", nil), "args:", "ports: [{containerPort: 8080, hostPort: 18080}], args:", 1)
	h.TroupeIn(m, "apply", "-f", "-")
	e2e.WaitPod(t, h, "p", "runs", e2e.InPhase(corev1.PodRunning))
	if page := e2e.WaitHTTP(t, h, "http://127.0.0.1:18080/"); !strings.Contains(page, "host: p\n") {
		t.Errorf("the response is not from the expected pod:\n%s", page)
	}
	h.TroupeIn(strings.Replace(m, "name: p}", "name: q}", 1), "apply", "-f", "-")
	e2e.WaitPod(t, h, "q", "stays Pending: the port is taken", func(p *corev1.Pod) bool {
		return p.Status.Phase == corev1.PodPending && len(p.Status.Conditions) > 0
	})
	h.Troupe("delete", "pod", "p")
	e2e.WaitPod(t, h, "q", "runs", e2e.InPhase(corev1.PodRunning))
}
