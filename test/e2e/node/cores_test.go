//go:build integration

package node_test

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// With --exclusive-cores, a Guaranteed pod that requests whole CPUs gets its own cores, and all other pods share
// the rest, as with kubelet's static CPU policy. The assignment survives an agent restart, follows resizes, and
// ends when the flag is turned off.
func TestAGuaranteedPodHasItsCoresForItself(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{Containerd: lab.StartContainerd(t), Flags: []string{"--exclusive-cores"}}, "troupe-test")
	all := runtime.NumCPU()
	// waitCores waits until the pod can run on that many cores.
	waitCores := func(pod string, cores int) {
		t.Helper()
		e2e.WaitOutput(t, h, fmt.Sprintf("<%d>", cores), "exec", pod, "--", "sh", "-c", `echo "<$(nproc)>"`)
	}
	// The agent withholds 100m from the allocatable CPU, so that pods with whole cores cannot take the last shared one.
	e2e.WaitOutput(t, h, fmt.Sprintf("%dm", all*1000-100), "get", "node", h.Name, "-o", "jsonpath={.status.allocatable.cpu}")
	h.TroupeIn(e2e.ShellPodManifest("other", "true", ""), "apply", "-f", "-")
	waitCores("other", all)
	h.TroupeIn(e2e.ShellPodManifest("whole", "true", "resources: {limits: {cpu: 1, memory: 50Mi}}"), "apply", "-f", "-")
	waitCores("whole", 1)
	waitCores("other", all-1)

	h.Kill()
	h.Up()
	h.TroupeIn(e2e.ShellPodManifest("later", "true", ""), "apply", "-f", "-")
	waitCores("later", all-1)
	resize := func(cpu string) {
		h.Troupe("patch", "pod", "whole", "--subresource=resize", "-p",
			fmt.Sprintf(`{"spec":{"containers":[{"name":"c","resources":{"requests":{"cpu":%q},"limits":{"cpu":%[1]q}}}]}}`, cpu))
	}
	resize("500m")
	waitCores("whole", all)
	waitCores("later", all)
	resize("1")
	waitCores("whole", 1)
	waitCores("later", all-1)
	h.Troupe("delete", "pod", "whole")
	waitCores("other", all)

	h.TroupeIn(e2e.ShellPodManifest("last", "true", "resources: {limits: {cpu: 1, memory: 50Mi}}"), "apply", "-f", "-")
	waitCores("last", 1)
	h.Kill()
	if _, stderr, code := h.TryUp("--exclusive-cores=false"); code != 0 {
		t.Fatal(stderr)
	}
	waitCores("last", all)
	waitCores("other", all)
}
