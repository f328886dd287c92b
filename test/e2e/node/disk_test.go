//go:build integration

package node_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// smallDisk is an ext4 file system of that many MiB.
func smallDisk(t *testing.T, mib int64) string {
	t.Helper()
	dir := t.TempDir()
	image, mount := filepath.Join(dir, "image"), filepath.Join(dir, "disk")
	if err := errors.Join(os.WriteFile(image, nil, 0o600), os.Truncate(image, mib<<20), os.Mkdir(mount, 0o755)); err != nil {
		t.Fatal(err)
	}
	for _, line := range [][]string{{"mkfs.ext4", "-q", image}, {"mount", "-o", "loop", image, mount}} {
		if out, err := exec.Command(line[0], line[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", strings.Join(line, " "), err, out)
		}
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(mount, 0); err != nil {
			t.Errorf("unmount %s: %v", mount, err)
		}
	})
	return mount
}

// fill grows a file until the file system has only left bytes free.
func fill(t *testing.T, file string, left int64) {
	t.Helper()
	f, err := os.OpenFile(file, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var fs syscall.Statfs_t
	for block := make([]byte, 1<<20); ; {
		if err := syscall.Statfs(file, &fs); err != nil {
			t.Fatal(err)
		}
		if left > 0 && int64(fs.Bavail)*fs.Bsize <= left {
			return
		}
		if _, err := f.Write(block); errors.Is(err, syscall.ENOSPC) && len(block) > 1 {
			block = block[:len(block)/2]
		} else if errors.Is(err, syscall.ENOSPC) {
			return
		} else if err != nil {
			t.Fatal(err)
		}
	}
}

// Under disk pressure, only the pod that fills the disk is evicted. On a completely full disk, new objects are
// refused, but the agent must still start, read and delete, so that a user can free space.
func TestTheDiskIsFull(t *testing.T) {
	t.Parallel()
	disk := smallDisk(t, 768)
	h := e2e.StartWith(t, lab.Options{DataDir: filepath.Join(disk, "data")}, "troupe-test", "busybox")
	h.Troupe("create", "configmap", "before")
	h.TroupeIn(e2e.RCManifest("web", 2, "troupe-test"), "apply", "-f", "-")
	h.TroupeIn(e2e.PodManifest("hog", "busybox", []string{"sh", "-c", "dd if=/dev/zero of=/big bs=1M count=150 && exec sleep 1000000"}), "apply", "-f", "-")
	h.TroupeIn(e2e.PodManifest("bare", "troupe-test", nil), "apply", "-f", "-")
	web := e2e.WaitReady(t, h, "web", 2)
	e2e.WaitOutput(t, h, "150+0 records out", "logs", "hog")
	e2e.WaitPod(t, h, "bare", "runs", e2e.InPhase(corev1.PodRunning))
	big := filepath.Join(disk, "big")
	waitDiskPressure := func(want corev1.ConditionStatus) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, fmt.Sprintf("DiskPressure is %s, with its taint", want), func() error {
			n, err := h.Client().CoreV1().Nodes().Get(t.Context(), h.Name, metav1.GetOptions{})
			if err != nil {
				return err
			}
			hasCondition := slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == corev1.NodeDiskPressure && c.Status == want })
			tainted := slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeDiskPressure })
			if !hasCondition || tainted != (want == corev1.ConditionTrue) {
				return fmt.Errorf("conditions %v, taints %v", n.Status.Conditions, n.Spec.Taints)
			}
			return nil
		})
	}
	waitEvent := func(about, reason string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "there is an event "+reason, func() error {
			if out := h.Troupe("get", "events", "--field-selector", "involvedObject.name="+about+",reason="+reason, "-o", "name"); out == "" {
				return errors.New("there is none")
			}
			return nil
		})
	}

	t.Run("pods that use most of it are evicted", func(t *testing.T) {
		// hog takes the free space below a tenth of the disk. It writes for several of the agent's checks.
		fill(t, big, 130<<20)
		h.Troupe("exec", "hog", "--", "sh", "-c", "(for i in $(seq 40); do head -c 2097152 /dev/zero >>/big; sleep 1; done) >/dev/null 2>&1 &")
		waitDiskPressure(corev1.ConditionTrue)
		waitEvent(h.Name, "NodeHasDiskPressure")
		hog := e2e.WaitPod(t, h, "hog", "is evicted", func(p *corev1.Pod) bool { return p.Status.Reason == "Evicted" })
		if hog.Status.Phase != corev1.PodFailed || !strings.Contains(hog.Status.Message, "Container c was using 2") {
			t.Errorf("the pod is %s, want Failed with its usage of over 200 MiB: %s", hog.Status.Phase, hog.Status.Message)
		}
		waitEvent("hog", "Evicted")
		waitDiskPressure(corev1.ConditionFalse)
		if now := e2e.WaitReady(t, h, "web", 2); now[0].UID != web[0].UID || now[1].UID != web[1].UID {
			t.Error("pods that use next to nothing were replaced")
		}
	})
	t.Run("full to the last byte", func(t *testing.T) {
		fill(t, big, 0)
		if _, stderr, code := h.TryTroupe("", "create", "configmap", "more"); code == 0 || !strings.Contains(stderr, "disk") {
			t.Errorf("a new object: exit code %d, %s", code, stderr)
		}
		waitDiskPressure(corev1.ConditionTrue)
		h.Kill()
		h.KillContainerd() // as after a reboot
		fill(t, big, 0)
		h.Up()
		if out := h.Troupe("get", "pods", "-o", "name"); !strings.Contains(out, "pod/bare") {
			t.Errorf("pod bare is missing after the restart: %s", out)
		}
		h.Troupe("delete", "pod", "bare")
		h.Troupe("delete", "rc", "web")
		for _, p := range web {
			e2e.WaitDeleted(t, h, p.Name)
		}
		h.Troupe("delete", "pod", "hog")
		h.Troupe("image", "rm", "busybox")
		lab.Eventually(t, e2e.Timeout, "no container is left", func() error {
			if left := e2e.Tasks(h); len(left) > 0 {
				return fmt.Errorf("%v", left)
			}
			return nil
		})
	})
	t.Run("space is freed", func(t *testing.T) {
		if err := os.Remove(big); err != nil {
			t.Fatal(err)
		}
		waitDiskPressure(corev1.ConditionFalse)
		h.Troupe("get", "configmap", "before")
		h.TroupeIn(e2e.RCManifest("web", 2, "troupe-test"), "apply", "-f", "-")
		e2e.WaitReady(t, h, "web", 2)
	})
}
