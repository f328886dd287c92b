//go:build integration

package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestTop checks that top shows what containers really use. Its burner takes a whole
// core from other tests, so it is not in a package that starts beside the cluster tests.
func TestTop(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	h.TroupeIn(e2e.PodManifest("burner", "troupe-test", []string{"stress", "-cpus", "1"}), "apply", "-f", "-")
	h.TroupeIn(e2e.PodManifest("hog", "troupe-test", []string{"stress", "-mem-total", "64Mi", "-mem-alloc-size", "1Mi"}), "apply", "-f", "-")
	h.TroupeIn(e2e.PodManifest("idle", "troupe-test", nil), "apply", "-f", "-")
	for _, name := range []string{"burner", "hog", "idle"} {
		e2e.WaitPod(t, h, name, "runs", e2e.InPhase(corev1.PodRunning))
	}
	prioritizeCPU(t, h)
	// The burner spins on one core, and the hog holds 64 MiB. The bounds are loose, because the test host is shared.
	var shown map[string][2]int64
	lab.Eventually(t, e2e.Timeout, "top shows the expected usage of all three pods", func() error {
		shown = top(t, h, "pods")
		for _, name := range []string{"burner", "hog", "idle"} {
			if _, ok := shown[name]; !ok {
				return fmt.Errorf("no %s in %v", name, shown)
			}
		}
		// As in metrics-server, a container's first CPU rate includes its start. The hog may
		// also still be filling its memory.
		if shown["burner"][0] <= 500 || shown["idle"][0] > 100 || shown["hog"][1] < 64<<20 {
			return fmt.Errorf("burner %v, hog %v, idle %v (mCPU, bytes)", shown["burner"], shown["hog"], shown["idle"])
		}
		return nil
	})
	if m := shown["hog"][1]; m > 128<<20 {
		t.Errorf("the hog of 64Mi uses %d bytes", m)
	}
	if m := shown["idle"][1]; m > 64<<20 {
		t.Errorf("the idle pod uses %d bytes", m)
	}
	if most := strings.Fields(h.Troupe("top", "pods", "--no-headers", "--sort-by", "cpu"))[0]; most != "burner" {
		t.Errorf("first by CPU = %s, want burner", most)
	}
	if out := h.Troupe("top", "pod", "hog", "--containers"); !strings.Contains(out, "hog   c ") {
		t.Errorf("containers:\n%s", out)
	}
	if n := top(t, h, "nodes")[h.Name]; n[0] <= 500 || n[1] < 64<<20 {
		t.Errorf("the node uses %v (mCPU, bytes), want at least what its pods use", n)
	}
	h.Troupe("delete", "pod", "burner")
	if _, ok := top(t, h, "pods")["burner"]; ok {
		t.Errorf("top shows a pod that is gone")
	}
}

// top returns the usage in millicores and bytes, by name.
func top(t *testing.T, h *lab.Host, what string) map[string][2]int64 {
	t.Helper()
	out, stderr, code := h.TryTroupe("", "top", what, "--no-headers")
	if code != 0 && !strings.Contains(stderr, "metrics not available yet") {
		t.Fatalf("top %s: exit code %d: %s%s", what, code, out, stderr)
	}
	used := map[string][2]int64{}
	for line := range strings.Lines(out) {
		f := strings.Fields(line)
		memory := f[2]
		if what == "nodes" {
			memory = f[3]
		}
		used[f[0]] = [2]int64{quantity(t, f[1]).MilliValue(), quantity(t, memory).Value()}
	}
	return used
}

func quantity(t *testing.T, s string) *resource.Quantity {
	t.Helper()
	q, err := resource.ParseQuantity(s)
	if err != nil {
		t.Fatalf("%q: %v", s, err)
	}
	return &q
}

// prioritizeCPU gives the node's pods the highest CPU weight, so that other load does not affect them.
func prioritizeCPU(t *testing.T, h *lab.Host) {
	t.Helper()
	file, most := filepath.Join("/sys/fs/cgroup/cpu", h.Cgroup, "cpu.shares"), "262144"
	if cgroup.Unified() {
		file, most = filepath.Join("/sys/fs/cgroup", h.Cgroup, "cpu.weight"), "10000"
	}
	if err := os.WriteFile(file, []byte(most), 0o644); err != nil {
		t.Fatal(err)
	}
}
