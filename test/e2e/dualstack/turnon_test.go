//go:build integration

package dualstack_test

import (
	"maps"
	"path/filepath"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

func webContainers(t *testing.T, h *lab.Host) map[string]string {
	ids := map[string]string{}
	for _, p := range e2e.Pods(t, h, "web") {
		ids[p.Name] = e2e.ContainerID(&p)
	}
	return ids
}

// makeWebDualStack returns the IPv6 URL of the Service web.
func makeWebDualStack(t *testing.T, h *lab.Host) string {
	t.Helper()
	h.Troupe("patch", "service", "web", "-p", `{"spec": {"ipFamilyPolicy": "RequireDualStack"}}`)
	s, err := h.Client().CoreV1().Services(h.Namespace).Get(t.Context(), "web", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return e2e.URL(clusternet.IPv6.ClusterIP(s), 80)
}

// Repeating "troupe up" with IPv6 ranges gives running pods a second address, without a restart or a failed
// request.
func TestARunningSingleNodeTurnsIPv6On(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{}, "troupe-test") // a reboot needs its own containerd
	// web is a Service with two pods. WaitRoundRobin waits until both respond at a URL.
	url := e2e.DeployWeb(t, h, 2)
	ipv4, dual := filepath.Join(h.Dir, "ipv4.snap"), filepath.Join(h.Dir, "dual.snap")
	h.Troupe("snapshot", "save", ipv4)
	before, traffic := webContainers(t, h), e2e.StartTraffic(t, h, url)
	if _, stderr, code := h.TryUp(e2e.DualStackFlags()...); code != 0 {
		t.Fatalf("exit code %d: %s", code, stderr)
	}
	url6 := makeWebDualStack(t, h)
	e2e.WaitRoundRobin(t, h, url6, 2)
	traffic.StopAndCheck(t)
	if after := webContainers(t, h); !maps.Equal(before, after) {
		t.Errorf("containers were restarted: %v, then %v", before, after)
	}

	t.Log("the pods keep both addresses when an older or a newer snapshot is restored")
	h.Troupe("snapshot", "save", dual)
	// In the older snapshot, the Service has only IPv4, so it must be patched again.
	h.Troupe("snapshot", "restore", ipv4)
	e2e.WaitRoundRobin(t, h, makeWebDualStack(t, h), 2)
	h.Troupe("snapshot", "restore", dual)
	e2e.WaitRoundRobin(t, h, url6, 2)

	t.Log("the node keeps its ranges across a reboot without the flags")
	h.Reboot()
	h.Up()
	e2e.WaitRoundRobin(t, h, url6, 2)
}
