//go:build integration

package node_test

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

func TestAGuaranteedPodHasItsCoresForItself(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{Containerd: lab.StartContainerd(t), Flags: []string{"--exclusive-cores"}}, "troupe-test")
	all := runtime.NumCPU()
	has := func(pod string, cores int) {
		t.Helper()
		e2e.WaitOutput(t, h, fmt.Sprintf("<%d>", cores), "exec", pod, "--", "sh", "-c", `echo "<$(nproc)>"`)
	}
	e2e.WaitOutput(t, h, fmt.Sprintf("%dm", all*1000-100), "get", "node", h.Name, "-o", "jsonpath={.status.allocatable.cpu}")
	h.TroupeIn(e2e.ShellPodManifest("other", "true", ""), "apply", "-f", "-")
	has("other", all)
	h.TroupeIn(e2e.ShellPodManifest("whole", "true", "resources: {limits: {cpu: 1, memory: 50Mi}}"), "apply", "-f", "-")
	has("whole", 1)
	has("other", all-1)

	h.Kill()
	h.Up()
	h.TroupeIn(e2e.ShellPodManifest("later", "true", ""), "apply", "-f", "-")
	has("later", all-1)
	resize := func(cpu string) {
		h.Troupe("patch", "pod", "whole", "--subresource=resize", "-p",
			fmt.Sprintf(`{"spec":{"containers":[{"name":"c","resources":{"requests":{"cpu":%q},"limits":{"cpu":%[1]q}}}]}}`, cpu))
	}
	resize("500m")
	has("whole", all)
	has("later", all)
	resize("1")
	has("whole", 1)
	has("later", all-1)
	h.Troupe("delete", "pod", "whole")
	has("other", all)

	h.TroupeIn(e2e.ShellPodManifest("last", "true", "resources: {limits: {cpu: 1, memory: 50Mi}}"), "apply", "-f", "-")
	has("last", 1)
	h.Kill()
	if _, said, code := h.TryUp("--exclusive-cores=false"); code != 0 {
		t.Fatal(said)
	}
	has("last", all)
	has("other", all)
}
