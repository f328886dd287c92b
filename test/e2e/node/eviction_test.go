//go:build integration

package node_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The limits of the pods' cgroup determine the node's capacity. A pod that exhausts its storage limit, the PIDs or
// the memory is evicted, and its modest neighbour is not.
func TestPodsThatUseTooMuchAreEvicted(t *testing.T) {
	t.Parallel()
	h := e2e.NewHost(t, lab.Options{Containerd: lab.StartContainerd(t)})
	if err := cgroup.Make("/"+h.Cgroup, container.Resources{Memory: 500 << 20, PIDs: 1000}); err != nil {
		t.Fatal(err)
	}
	h.Up()
	h.LoadImages("troupe-test")
	h.TroupeIn(e2e.ShellPodManifest("modest", "true", "resources: {requests: {memory: 50Mi}, limits: {ephemeral-storage: 5Mi}}"), "apply", "-f", "-")
	before := e2e.Identities(e2e.WaitReady(t, h, "modest", 1))
	// The node has 1000 PIDs and 500 MiB. 950 processes and 420 MiB cross the eviction thresholds, but not those
	// limits. "troupe-test memory" allocates that much, prints "took N bytes", and holds it.
	// The thresholds are 5% free PIDs and 100 MiB of free memory.
	for _, c := range []struct{ name, script, fields, message string }{
		{"writes", "head -c 9000000 /dev/zero >/file", "resources: {limits: {ephemeral-storage: 5Mi}}", "exceeds the total limit of containers 5Mi"},
		{"forks", "for i in $(seq 950); do sleep 600 & done; wait", "", "The node was low on resource: pids."},
		{"allocates", "troupe-test memory 420Mi", "", "The node was low on resource: memory."},
	} {
		h.TroupeIn(e2e.ShellPodManifest(c.name, c.script, c.fields), "apply", "-f", "-")
		if s := e2e.WaitPod(t, h, c.name, "has failed", e2e.InPhase(corev1.PodFailed)).Status; s.Reason != "Evicted" || !strings.Contains(s.Message, c.message) {
			t.Errorf("pod %s was not evicted for the expected resource: %s: %s", c.name, s.Reason, s.Message)
		}
		h.Troupe("delete", "pod", c.name)
	}
	e2e.CheckUnchanged(t, "their neighbour", before, e2e.Identities(e2e.WaitReady(t, h, "modest", 1)))
	h.Troupe("delete", "pod", "modest")
	evictsInOrder(t, h)
}

// evictsInOrder checks the eviction order while a pod with system priority uses more and more of the 500 MiB. As
// in kubelet, pods above their requests go first, by priority.
func evictsInOrder(t *testing.T, h *lab.Host) {
	h.Troupe("create", "priorityclass", "high", "--value=1000")
	order := []struct{ name, class, usage, request string }{
		{"low", "", "70Mi", "10Mi"},
		{"high", "high", "80Mi", "10Mi"},
		{"within", "", "70Mi", "120Mi"},
		{"system", "system-cluster-critical", "1Mi", "10Mi"},
	}
	for _, p := range order {
		h.TroupeIn(e2e.ShellPodManifest(p.name, "exec troupe-test memory "+p.usage, "resources: {requests: {memory: "+p.request+"}}")+"  priorityClassName: "+strconv.Quote(p.class), "apply", "-f", "-")
	}
	for _, p := range order {
		e2e.WaitReady(t, h, p.name, 1)
	}
	usedMiB := func() int64 {
		use, err := cgroup.Usage("/" + h.Cgroup)
		if err != nil {
			t.Fatal(err)
		}
		return use.Memory >> 20
	}
	for _, p := range order {
		e2e.WaitOutput(t, h, "took", "logs", p.name)
	}
	for i, next := range order[:3] {
		// An evicted pod's memory is freed gradually, so keep refilling it. A pod is marked Failed before its
		// memory is freed, so the measured usage fully includes any pod that is still running afterwards.
		lab.Eventually(t, e2e.Timeout, next.name+" is evicted", func() error {
			used := usedMiB()
			s := e2e.Pod(t, h, next.name).Status
			if s.Phase == corev1.PodFailed && s.Reason == "Evicted" {
				return nil
			}
			// Memory pressure begins at 400 MiB, when less than 100 MiB is free.
			if used < 405 {
				h.Troupe("exec", "system", "--", "sh", "-c", fmt.Sprintf("(troupe-test memory %dMi 2>&1 &) | head -n 1", 415-used))
			}
			return fmt.Errorf("all use %d MiB, and it is %s: %s", used, s.Phase, s.Message)
		})
		for _, later := range order[i+1:] {
			if p := e2e.Pod(t, h, later.name); !e2e.IsReady(p) {
				t.Fatalf("%s was evicted together with %s: %s", later.name, next.name, p.Status.Message)
			}
		}
	}
}
