//go:build integration

package pods_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// limitsOf returns the CPU quota and memory limit that a container sees in its cgroup.
func limitsOf(h *lab.Host, pod, container string) string {
	files := "/sys/fs/cgroup/cpu/cpu.cfs_quota_us /sys/fs/cgroup/memory/memory.limit_in_bytes"
	if cgroup.Unified() {
		files = "/sys/fs/cgroup/cpu.max /sys/fs/cgroup/memory.max"
	}
	out := strings.Fields(h.Troupe("exec", pod, "-c", container, "--", "sh", "-c", "for f in "+files+"; do head -n1 $f | cut -d' ' -f1; done"))
	return strings.Join(out, " ")
}

// An in-place resize changes the cgroup of the running process. Only the container "batch" restarts, and only for a
// memory change, as its resizePolicy specifies.
func TestCPUAndMemoryChangeWithoutARestart(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	h.TroupeIn(`apiVersion: v1
kind: Pod
metadata: {name: sized}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - {name: calm, image: busybox, imagePullPolicy: IfNotPresent, command: [sleep, 1d], resources: {limits: {cpu: 100m, memory: 64Mi}}}
  - name: batch
    image: busybox
    imagePullPolicy: IfNotPresent
    command: [sleep, 1d]
    resources: {limits: {cpu: 100m, memory: 64Mi}}
    resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
`, "apply", "-f", "-")
	e2e.WaitPod(t, h, "sized", "is ready", e2e.IsReady)
	before := e2e.Tasks(h)
	pods := h.Client().CoreV1().Pods(h.Namespace)
	resize := func(container, cpu, memory string) error {
		patch := fmt.Sprintf(`{"spec":{"containers":[{"name":%q,"resources":{"limits":{"cpu":%[2]q,"memory":%[3]q},"requests":{"cpu":%[2]q,"memory":%[3]q}}}]}}`, container, cpu, memory)
		_, err := pods.Patch(t.Context(), "sized", types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{}, "resize")
		return err
	}
	settled := func(p *corev1.Pod) bool {
		for _, c := range p.Status.Conditions {
			if c.Type == corev1.PodResizePending || c.Type == corev1.PodResizeInProgress {
				return false
			}
		}
		return e2e.IsReady(p) && p.Status.ObservedGeneration == p.Generation
	}
	// limits is the CPU quota in microseconds per 100 ms, and the memory limit in bytes.
	for _, step := range []struct{ container, cpu, memory, limits string }{
		{"calm", "200m", "96Mi", "20000 100663296"},
		{"calm", "50m", "32Mi", "5000 33554432"},
		{"batch", "150m", "64Mi", "15000 67108864"},
	} {
		if err := resize(step.container, step.cpu, step.memory); err != nil {
			t.Fatal(err)
		}
		p := e2e.WaitPod(t, h, "sized", "has its resources", settled)
		for _, c := range p.Status.ContainerStatuses {
			if got := c.Resources.Limits; c.Name == step.container && (got.Cpu().String() != step.cpu || got.Memory().String() != step.memory) {
				t.Errorf("the status of %s has the wrong limits %v", c.Name, got)
			}
		}
		if got := limitsOf(h, "sized", step.container); got != step.limits {
			t.Errorf("%s has %s, not %s", step.container, got, step.limits)
		}
	}
	now := e2e.Tasks(h)
	sized := e2e.Pod(t, h, "sized")
	for _, c := range sized.Status.ContainerStatuses {
		if id := pod.RuntimeID(sized.UID, c.Name, c.ContainerID); now[id] == 0 || now[id] != before[id] {
			t.Errorf("container %s was process %d, is %d", id, before[id], now[id])
		}
	}

	if err := resize("batch", "150m", "96Mi"); err != nil {
		t.Fatal(err)
	}
	p := e2e.WaitPod(t, h, "sized", "has started a container again", func(p *corev1.Pod) bool {
		return settled(p) && p.Status.ContainerStatuses[0].RestartCount == 1 // statuses are sorted by name, so this is the container "batch"
	})
	if got := limitsOf(h, "sized", "batch"); got != "15000 100663296" || p.Status.ContainerStatuses[1].RestartCount != 0 {
		t.Errorf("limits = %s, want 15000 100663296 and no restart of the other container; %s", got, e2e.ContainerStates(p))
	}

	if err := resize("calm", "50m", "4Ki"); err != nil {
		t.Fatal(err)
	}
	lab.Eventually(t, e2e.Timeout, "less memory than is in use is refused", func() error {
		if out := h.Troupe("get", "pod", "sized", "-o", "yaml"); !strings.Contains(out, "below current usage") {
			return fmt.Errorf("status:\n%s", out)
		}
		return nil
	})
	if got := limitsOf(h, "sized", "calm"); got != "5000 33554432" {
		t.Errorf("the refused resize changed the limits to %s", got)
	}
	if err := resize("calm", "900", "32Mi"); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "allocatable") {
		t.Errorf("a resize beyond the node's capacity returned %v, want Forbidden", err)
	}
	if out, stderr, code := h.TryTroupe("", "patch", "pod", "sized", "-p", `{"spec":{"containers":[{"name":"calm","resources":{"limits":{"cpu":"60m"}}}]}}`); code == 0 {
		t.Errorf("an ordinary update changes resources: %s%s", out, stderr)
	}
}
