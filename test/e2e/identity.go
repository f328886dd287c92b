package e2e

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/lab"
)

// Identity is what changes when a pod is replaced or its first container restarts.
type Identity struct{ UID, IP, Container, Started string }

// Identities returns the identity of each pod, by pod name.
func Identities(pods []corev1.Pod) map[string]Identity {
	out := map[string]Identity{}
	for i := range pods {
		p := &pods[i]
		id := Identity{UID: string(p.UID), IP: p.Status.PodIP, Container: p.Status.ContainerStatuses[0].ContainerID}
		if r := p.Status.ContainerStatuses[0].State.Running; r != nil {
			id.Started = r.StartedAt.String()
		}
		out[p.Name] = id
	}
	return out
}

// CheckUnchanged fails the test if a pod was added, removed, replaced or restarted.
func CheckUnchanged(t *testing.T, what string, before, after map[string]Identity) {
	t.Helper()
	for name, b := range before {
		if a, ok := after[name]; !ok {
			t.Errorf("%s: pod %s is gone", what, name)
		} else if a != b {
			t.Errorf("%s: pod %s was %+v, is %+v", what, name, b, a)
		}
	}
	for name := range after {
		if _, ok := before[name]; !ok {
			t.Errorf("%s: pod %s is new", what, name)
		}
	}
}

// StartCanary starts two HTTP server pods. The returned function checks that they have
// not been replaced or restarted since, and that they respond.
func StartCanary(t *testing.T, h *lab.Host) (check func(t *testing.T)) {
	t.Helper()
	h.TroupeIn(RCManifest("web", 2, "troupe-test"), "apply", "-f", "-")
	before := Identities(WaitReady(t, h, "web", 2))
	return func(t *testing.T) {
		t.Helper()
		now := WaitReady(t, h, "web", 2)
		CheckUnchanged(t, t.Name(), before, Identities(now))
		for _, p := range now {
			if n := p.Status.ContainerStatuses[0].RestartCount; n != 0 {
				t.Errorf("%s: pod %s has %d restarts", t.Name(), p.Name, n)
			}
			WaitHTTP(t, h, "http://"+p.Status.PodIP+":8080/")
		}
	}
}
