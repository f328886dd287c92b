//go:build integration && long

package node_test

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The pod has an exec probe and a completed init container.
func TestTheShimOfAProbedPodStaysSmall(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{}, "troupe-test")
	manifest := e2e.ShellPodManifest("probed", "true", `readinessProbe: {exec: {command: ["true"]}, periodSeconds: 1}`)
	h.TroupeIn(manifest+`  initContainers: [{name: init, image: "troupe-test:1", command: ["true"]}]`, "apply", "-f", "-")
	e2e.WaitPod(t, h, "probed", "is ready", e2e.IsReady)
	read := func(pid int, file string) string {
		return string(must.Get(os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file)))(t))
	}
	var shim int
	lab.Eventually(t, e2e.Timeout, "no probe is running", func() error {
		all := h.Processes("containerd-shim-troupe-v2") // the same program runs the probes
		if len(all) != 1 {
			return fmt.Errorf("the processes are %v", all)
		}
		shim = all[0]
		return nil
	})
	bytesRead := func() string { return regexp.MustCompile(`rchar: \d+`).FindString(read(shim, "io")) }
	beforeExec := bytesRead()

	for _, pid := range []int{h.PID(), h.Processes("containerd")[0], h.Processes("troupe-keeper")[0], shim} {
		if !strings.Contains(read(pid, "environ"), "disablethp=1") {
			t.Errorf("%s lacks the setting against huge pages", read(pid, "comm"))
		}
	}
	if inherited := h.Troupe("exec", "probed", "--", "sh", "-c", "cat /proc/1/environ; env"); strings.Contains(inherited, "disablethp") {
		t.Errorf("the container has inherited the setting for huge pages:\n%s", inherited)
	}

	settled, since := beforeExec, time.Now()
	lab.Eventually(t, e2e.Timeout, "the shim has been called for the exec, and then not for two seconds", func() error {
		if now := bytesRead(); now != settled {
			settled, since = now, time.Now()
		}
		if settled == beforeExec || time.Since(since) < 2*time.Second {
			return fmt.Errorf("it has %s, and had %s before the exec", settled, beforeExec)
		}
		return nil
	})
	h.LoadImages("busybox") // makes the image collector list the containers
	h.Troupe("expose", "pod", "probed", "--port", "81")
	lab.Eventually(t, e2e.Timeout, "why has listed the pod's sockets", func() error {
		if out := h.Troupe("why", "service/probed"); !strings.Contains(out, "8080") {
			return fmt.Errorf("it prints %s", out)
		}
		return nil
	})
	const twoListings = 65 * time.Second
	lab.Never(t, twoListings, "something calls the shim", func() error {
		if now := bytesRead(); now != settled {
			return fmt.Errorf("it had %s, and now has %s", settled, now)
		}
		return nil
	})
}

// Such a pod runs under containerd's shim, whose own timers read a few bytes.
func TestTheShimOfAPodInAUserNamespaceIsNotPolled(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{}, "troupe-test")
	must.Succeed(t, os.Chmod(h.Dir, 0o711)) // as /run and /var/lib are, for the pod's users
	h.TroupeIn(e2e.ShellPodManifest("mapped", "true", "")+"  hostUsers: false", "apply", "-f", "-")
	e2e.WaitPod(t, h, "mapped", "is ready", e2e.IsReady)
	shim := h.Processes("containerd-shim-runc-v2")[0]
	bytesRead := func() (count int) {
		must.Get(fmt.Sscanf(string(must.Get(os.ReadFile(fmt.Sprintf("/proc/%d/io", shim)))(t)), "rchar: %d", &count))(t)
		return count
	}
	const smallestRequest, twoListings = 80, 65 * time.Second
	read, calledAt := bytesRead(), time.Now()
	lab.Eventually(t, 3*twoListings, "two listings have not called the shim", func() error {
		before := read
		if read = bytesRead(); read-before >= smallestRequest {
			calledAt = time.Now()
		}
		if quiet := time.Since(calledAt); quiet < twoListings {
			return fmt.Errorf("the last call was %s ago", quiet)
		}
		return nil
	})
}
