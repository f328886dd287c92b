//go:build integration

package stress_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// memoryOf reads a line of the agent's status, such as VmHWM, in bytes.
func memoryOf(t *testing.T, h *lab.Host, line string) int64 {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", h.PID()))
	if err != nil {
		t.Fatal(err)
	}
	m := regexp.MustCompile(line + `:\s+(\d+) kB`).FindSubmatch(status)
	if m == nil {
		t.Fatalf("no %s in %s", line, status)
	}
	n, err := strconv.ParseInt(string(m[1]), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n << 10
}

// The agent may throttle 500 concurrent writers, but must store every object, with bounded memory and without a
// restart. checkOtherPods verifies that two earlier pods still respond and have not restarted.
func TestTenThousandObjectsAtOnce(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	checkOtherPods := e2e.StartCanary(t, h)
	const objects, writers = 10_000, 500
	agent, before, began := h.PID(), memoryOf(t, h, "VmRSS"), time.Now()
	client := h.Client().CoreV1().ConfigMaps("default")
	names := make(chan string)
	var wg sync.WaitGroup
	for range writers {
		wg.Go(func() {
			for name := range names {
				m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: map[string]string{"a": strings.Repeat("x", 500)}}
				// Retry when throttled.
				for {
					_, err := client.Create(t.Context(), m, metav1.CreateOptions{})
					if err == nil {
						break
					}
					if !apierrors.IsTooManyRequests(err) {
						t.Errorf("%s: %v", name, err)
						break
					}
				}
			}
		})
	}
	for i := range objects {
		names <- fmt.Sprintf("m-%05d", i)
	}
	close(names)
	wg.Wait()
	took := time.Since(began)
	l, err := client.List(t.Context(), metav1.ListOptions{LabelSelector: "", ResourceVersion: "0"})
	if err != nil || len(l.Items) != objects+1 { // and the one that each namespace has
		t.Errorf("listed %d objects, want all that were created: %v", len(l.Items), err)
	}
	peak := memoryOf(t, h, "VmHWM")
	t.Logf("%d objects in %s; the agent had %d MB, at most %d MB", objects, took, before>>20, peak>>20)
	const bound = 512 << 20
	if peak > bound {
		t.Errorf("the agent's peak memory is %d MB, want at most 512", peak>>20)
	}
	// One object can request many pods. Those beyond the node's capacity stay pending.
	h.TroupeIn(e2e.RCManifest("many", 300, "troupe-test"), "apply", "-f", "-")
	checkOtherPods(t)
	h.Troupe("delete", "rc", "many", "--cascade=orphan")
	h.Troupe("delete", "pods", "-l", "app=many", "--force", "--grace-period=0", "--wait=false")
	if err := client.DeleteCollection(t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{}); err != nil && !apierrors.IsTimeout(err) {
		t.Errorf("delete them: %v", err)
	}
	checkOtherPods(t)
	if h.PID() != agent {
		t.Error("the agent has restarted")
	}
}

// Rotation bounds the disk usage of a pod that logs a gigabyte, and a quiet neighbour loses no line.
func TestAFloodOfLogs(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	checkOtherPods := e2e.StartCanary(t, h)
	// "count" prints "line 1", "line 2" and so on, at --rate lines a second, or as fast as possible with 0.
	h.TroupeIn(e2e.PodManifest("slow", "troupe-test", []string{"count", "--rate", "50"}), "apply", "-f", "-")
	e2e.WaitPod(t, h, "slow", "runs", e2e.IsReady)
	const lines, width = 1_050_000, 1023 // and a line break: over 1 GB
	flood := e2e.PodManifest("flood", "troupe-test", []string{"count", "--rate", "0", "--to", strconv.Itoa(lines), "--width", strconv.Itoa(width)}, "restartPolicy: Never")
	// A container's output is read at 2 MiB a second, plus 50 MiB a second for each core that it requests.
	flood = strings.Replace(flood, "name: c,", "name: c, resources: {requests: {cpu: 200m}},", 1) // for 12 MiB a second
	h.TroupeIn(flood, "apply", "-f", "-")
	const bound = 6 * 10 << 20 // five files of 10 MiB, and one that is being rotated
	var most int64
	lab.Eventually(t, 10*time.Minute, "the flood is over", func() error {
		size := sizeOf(t, h, "flood")
		if most = max(most, size); size > bound {
			t.Fatalf("its log takes %d bytes", size)
		}
		if p := e2e.Pod(t, h, "flood"); p.Status.Phase != corev1.PodSucceeded {
			return fmt.Errorf("phase %s, %s", p.Status.Phase, e2e.ContainerStates(p))
		}
		return nil
	})
	t.Logf("its log took %d MB at most", most>>20)
	if got := strings.Fields(h.Troupe("logs", "flood", "--tail=1")); len(got) < 2 || got[1] != strconv.Itoa(lines) {
		t.Errorf("its last line is %.100q", got)
	}
	numbers := e2e.LogNumbers(t, h.Troupe("logs", "slow"))
	e2e.CheckConsecutive(t, "the quiet pod's log", numbers)
	if len(numbers) == 0 || numbers[0] != 1 {
		t.Errorf("the quiet pod's log has %d lines", len(numbers))
	}
	checkOtherPods(t)
}

// sizeOf returns the disk usage of a pod's log files.
func sizeOf(t *testing.T, h *lab.Host, name string) (size int64) {
	t.Helper()
	dirs, err := filepath.Glob(filepath.Join(h.Data, "logs", "pods", "default_"+name+"_*"))
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range dirs {
		_ = filepath.Walk(dir, func(_ string, i os.FileInfo, err error) error {
			if err == nil && i.Mode().IsRegular() { // skip a file that was just rotated away
				size += i.Size()
			}
			return nil
		})
	}
	return size
}
