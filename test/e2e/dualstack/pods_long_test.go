//go:build integration && long

package dualstack_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// When the node becomes dual-stack, a running pod gets an IPv6 address, host port and /etc/hosts entry without a
// restart. Its downward API variables follow when its container next starts.
func TestARunningPodSeesItsIPv6Address(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{Switch: lab.NewSwitch(t).EnableIPv6()}, "troupe-test")
	client := e2e.OutsideClient(t, h)
	// The container runs the script at each start, and then serves HTTP on port 8080.
	h.TroupeIn(e2e.ShellPodManifest("app", "echo pod=$POD host=$HOST", `ports: [{containerPort: 8080, hostPort: 8081}],
    env: [{name: POD, valueFrom: {fieldRef: {fieldPath: status.podIPs}}}, {name: HOST, valueFrom: {fieldRef: {fieldPath: status.hostIPs}}}]`), "apply", "-f", "-")
	h.TroupeIn(e2e.PodManifest("host", "troupe-test", []string{"signals"}, "hostNetwork: true"), "apply", "-f", "-")
	e2e.WaitPod(t, h, "host", "is ready", e2e.IsReady)
	before := e2e.ContainerID(e2e.WaitPod(t, h, "app", "is ready", e2e.IsReady))

	// Repeating "troupe up" with IPv6 pod and Service ranges turns dual-stack on.
	if _, stderr, code := h.TryUp(e2e.DualStackFlags()...); code != 0 {
		t.Fatalf("exit code %d: %s", code, stderr)
	}
	dual := func(p *corev1.Pod) bool { return len(p.Status.PodIPs) == 2 && len(p.Status.HostIPs) == 2 }
	if host := e2e.WaitPod(t, h, "host", "has both families", dual); host.Status.PodIPs[1].IP != h.Addr6.String() {
		t.Errorf("the host-network pod has %v", host.Status.PodIPs)
	}
	app := e2e.WaitPod(t, h, "app", "has both families", dual)
	addr6 := clusternet.IPv6.PodIP(&app.Status)
	e2e.WaitHTTP(t, h, e2e.URL(addr6, 8080))
	e2e.WaitHTTP(t, client, e2e.URL(h.Addr6, 8081))
	e2e.WaitHTTP(t, client, e2e.URL(h.Addr, 8081))
	if hosts := h.Troupe("exec", "app", "--", "cat", "/etc/hosts"); !strings.Contains(hosts, addr6.String()+"\tapp\n") || e2e.ContainerID(app) != before {
		t.Errorf("container %s, was %s; /etc/hosts:\n%s", e2e.ContainerID(app), before, hosts)
	}

	h.TryTroupe("", "exec", "app", "--", "kill", "1") // the session ends with the container
	e2e.WaitOutput(t, h, fmt.Sprintf("pod=%s,%s host=%s,%s\n", app.Status.PodIP, addr6, h.Addr, h.Addr6), "logs", "app")
}
