//go:build integration && long

package node_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

func TestAPodWithASharedProcessNamespaceStartsAgain(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{}, "troupe-test") // with its own containerd, which the reboot stops
	h.TroupeIn(e2e.PodManifest("shared", "troupe-test", nil, "shareProcessNamespace: true"), "apply", "-f", "-")
	running := e2e.ContainerID(e2e.WaitPod(t, h, "shared", "is ready", e2e.IsReady))
	waitRestarted := func(cause string) {
		t.Helper()
		restarted := func(p *corev1.Pod) bool { return e2e.IsReady(p) && e2e.ContainerID(p) != running }
		running = e2e.ContainerID(e2e.WaitPod(t, h, "shared", "runs again after "+cause, restarted))
	}
	h.Reboot()
	h.Up()
	waitRestarted("a reboot")
	h.KillProcesses("containerd-shim-troupe-v2")
	waitRestarted("the loss of its shim")
}
