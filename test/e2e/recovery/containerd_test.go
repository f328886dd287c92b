//go:build integration

package recovery_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

func TestExternalChangesInContainerdAreReverted(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	h.TroupeIn(e2e.RCManifest("web", 2, "troupe-test"), "apply", "-f", "-")
	before := e2e.WaitReady(t, h, "web", 2)

	// A wanted container is removed.
	id := e2e.ContainerID(&before[0])
	h.Ctr("tasks", "rm", "-f", id)
	h.Ctr("containers", "rm", id)
	after := e2e.WaitPod(t, h, before[0].Name, "has its container again", func(p *corev1.Pod) bool {
		return e2e.IsReady(p) && p.Status.ContainerStatuses[0].ContainerID != before[0].Status.ContainerStatuses[0].ContainerID
	})
	if after.UID != before[0].UID {
		t.Errorf("pod %s was replaced", after.Name)
	}

	// A container and a network namespace that belong to no pod are removed.
	h.Ctr("run", "-d", "--snapshotter", "overlayfs", "docker.io/library/troupe-test:latest", "stranger", "troupe-test", "signals")
	// The agent mounts each pod's network namespace at netns/UID/net. No pod has this UID.
	pin := filepath.Join(h.Run, "netns", "00000000-0000-0000-0000-000000000000")
	if err := os.MkdirAll(pin, 0o755); err != nil {
		t.Fatal(err)
	}
	h.Exec("sh", "-c", "touch "+pin+"/net && mount --bind /proc/self/ns/net "+pin+"/net")
	lab.Eventually(t, e2e.Timeout, "the stranger is removed", func() error { // by the next sweep
		if out := h.Ctr("containers", "ls", "-q"); strings.Contains(out, "stranger") {
			return errors.New(out)
		}
		if _, err := os.Stat(pin); err == nil {
			return fmt.Errorf("%s is there", pin)
		}
		return nil
	})
	all := e2e.WaitReady(t, h, "web", 2)
	// Troupe runs no pause containers, so each of these pods has one task.
	if n := len(e2e.Tasks(h)); n != 2 {
		t.Errorf("%d containers run for %d pods", n, len(all))
	}
}

// Containers outlive containerd. Each pod prints consecutive numbers, so a lost log line shows as a gap.
func TestContainerdIsKilled(t *testing.T) {
	t.Parallel()
	c := lab.StartContainerd(t)
	h := e2e.StartWith(t, lab.Options{Containerd: c}, "troupe-test")
	h.TroupeIn(e2e.RCManifest("count", 3, "troupe-test", "count", "--rate", "20"), "apply", "-f", "-")
	before := e2e.WaitReady(t, h, "count", 3)
	c.Kill()
	c.Start()
	h.TroupeIn(e2e.RCManifest("web", 1, "troupe-test"), "apply", "-f", "-")
	e2e.WaitReady(t, h, "web", 1)
	e2e.CheckUnchanged(t, "containerd was killed", e2e.Identities(before), e2e.Identities(e2e.Pods(t, h, "count")))
	for _, p := range before {
		e2e.CheckConsecutive(t, "log of "+p.Name, e2e.LogNumbers(t, h.Troupe("logs", p.Name)))
	}

	// A container's exit is noticed even if containerd is down at the time.
	pid := e2e.Tasks(h)[e2e.ContainerID(&before[0])]
	if pid == 0 {
		t.Fatalf("it does not run: %v", e2e.Tasks(h))
	}
	c.Kill()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	c.Start()
	e2e.WaitPod(t, h, before[0].Name, "runs again", func(p *corev1.Pod) bool {
		return e2e.IsReady(p) && p.Status.ContainerStatuses[0].RestartCount == 1
	})
}

func TestContainerdIsKilledWhilePodsStart(t *testing.T) {
	t.Parallel()
	c := lab.StartContainerd(t)
	h := e2e.StartWith(t, lab.Options{Containerd: c}, "troupe-test")
	h.TroupeIn(e2e.RCManifest("web", 16, "troupe-test"), "apply", "-f", "-")
	// Once four of the 16 pods have a shim, the start is under way.
	lab.Eventually(t, e2e.Timeout, "some have their shim", func() error {
		if n := len(h.Processes("containerd-shim-troupe-v2")); n < 4 {
			return fmt.Errorf("%d shims", n)
		}
		return nil
	})
	c.Kill()
	c.Start()
	e2e.WaitReady(t, h, "web", 16)
	// Each pod has one shim, and none outlives its pod.
	if n := len(h.Processes("containerd-shim-troupe-v2")); n != 16 {
		t.Errorf("%d shims for 16 pods", n)
	}
	h.Troupe("delete", "rc", "web")
	lab.Eventually(t, e2e.Timeout, "all shims end with their pods", func() error {
		if left := h.Processes("containerd-shim-troupe-v2"); len(left) > 0 {
			return fmt.Errorf("processes %v", left)
		}
		return nil
	})
}

func TestTheAgentsOwnContainerdIsKilled(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{}, "troupe-test")
	h.TroupeIn(e2e.RCManifest("web", 2, "troupe-test"), "apply", "-f", "-")
	before := e2e.Identities(e2e.WaitReady(t, h, "web", 2))
	h.KillContainerd()
	h.TroupeIn(e2e.RCManifest("more", 1, "troupe-test"), "apply", "-f", "-")
	e2e.WaitReady(t, h, "more", 1)
	e2e.CheckUnchanged(t, "its containerd was killed", before, e2e.Identities(e2e.Pods(t, h, "web")))
}
