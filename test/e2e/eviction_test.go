package e2e_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/test/lab"
)

// The machine is as small as the cgroup of its pods.
func TestWhoTakesTooMuchIsEvicted(t *testing.T) {
	t.Parallel()
	h := lab.NewHost(t, lab.Options{Containerd: lab.StartContainerd(t)})
	if err := cgroup.Make("/"+h.Cgroup, container.Resources{Memory: 500 << 20, PIDs: 1000}); err != nil {
		t.Fatal(err)
	}
	h.Up()
	h.LoadImages("troupe-test")
	h.TroupeIn(shell("modest", "true", "resources: {requests: {memory: 50Mi}, limits: {ephemeral-storage: 5Mi}}"), "apply", "-f", "-")
	before := livesOf(waitReady(t, h, "modest", 1))
	for _, c := range []struct{ name, script, more, why string }{
		{"writes", "head -c 9000000 /dev/zero >/file", "resources: {limits: {ephemeral-storage: 5Mi}}", "exceeds the total limit of containers 5Mi"},
		{"forks", "for i in $(seq 950); do sleep 600 & done; wait", "", "The node was low on resource: pids."},
		{"allocates", "troupe-test memory 420Mi", "", "The node was low on resource: memory."},
	} {
		h.TroupeIn(shell(c.name, c.script, c.more), "apply", "-f", "-")
		if s := waitPod(t, h, c.name, "has failed", inPhase(corev1.PodFailed)).Status; s.Reason != "Evicted" || !strings.Contains(s.Message, c.why) {
			t.Errorf("who %s: %s: %s", c.name, s.Reason, s.Message)
		}
		h.Troupe("delete", "pod", c.name)
	}
	same(t, "their neighbour", before, livesOf(waitReady(t, h, "modest", 1)))
}
