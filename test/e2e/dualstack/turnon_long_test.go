//go:build integration && long

package dualstack_test

import (
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// isolatedPod is a server that no other pod may reach.
var isolatedPod = e2e.ShellPodManifest("isolated", "true", "") + `---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: isolated}
spec: {podSelector: {matchLabels: {app: isolated}}, policyTypes: [Ingress]}
`

func waitIPv6(t *testing.T, h *lab.Host, pod string) netip.Addr {
	t.Helper()
	p := e2e.WaitPod(t, h, pod, "has an IPv6 address", func(p *corev1.Pod) bool { return clusternet.IPv6.PodIP(&p.Status).IsValid() })
	return clusternet.IPv6.PodIP(&p.Status)
}

// Giving one server the IPv6 ranges makes the whole cluster dual-stack. No container restarts, no IPv4 request
// fails, and existing NetworkPolicies cover the new addresses.
func TestARunningClusterTurnsIPv6On(t *testing.T) {
	t.Parallel()
	c := e2e.NewCluster(t)
	c.Net.EnableIPv6()
	var hosts []*lab.Host
	for i, role := range []string{"", "server", "server", "node"} {
		h := c.Host(fmt.Sprint("m", i+1))
		if i > 0 {
			c.Invite(h, role)
		}
		h.Up()
		c.Hosts, hosts = append(c.Hosts, h), append(hosts, h)
	}
	first, worker := hosts[0], hosts[3]
	first.LoadImages("troupe-test")
	// web has four pods that serve HTTP on port 8080. before maps their names to container IDs (turnon_test.go).
	url := e2e.DeployWeb(t, first, 4)
	first.TroupeIn(isolatedPod, "apply", "-f", "-")
	e2e.WaitReady(t, first, "isolated", 1)
	before := webContainers(t, first)
	e2e.WaitRoundRobin(t, worker, url, 4)
	traffic := []*e2e.Traffic{e2e.StartTraffic(t, first, url), e2e.StartTraffic(t, worker, url)}

	if _, stderr, code := hosts[1].TryUp(e2e.DualStackFlags()...); code != 0 {
		t.Fatalf("exit code %d: %s", code, stderr)
	}
	for _, h := range hosts {
		lab.Eventually(t, e2e.Timeout, "node "+h.Name+" has an IPv6 pod CIDR", func() error {
			n, err := first.Client().CoreV1().Nodes().Get(t.Context(), h.Name, metav1.GetOptions{})
			if err == nil && !clusternet.IPv6.PodCIDR(n).IsValid() {
				err = fmt.Errorf("it has %v", n.Spec.PodCIDRs)
			}
			return err
		})
	}
	isolated := e2e.URL(waitIPv6(t, first, "isolated"), 8080)
	for pod := range before {
		e2e.WaitHTTP(t, worker, e2e.URL(waitIPv6(t, first, pod), 8080))
	}
	open := e2e.URL(waitIPv6(t, first, e2e.Pods(t, first, "web")[0].Name), 8080)
	for pod := range before {
		first.Troupe("exec", pod, "--", "timeout", "60", "wget", "-qO-", open)
		if out, _, code := first.TryTroupe("", "exec", pod, "--", "timeout", "2", "wget", "-qO-", isolated); code == 0 {
			t.Errorf("pod %s reaches the isolated pod by IPv6: %s", pod, out)
		}
	}
	e2e.WaitRoundRobin(t, worker, makeWebDualStack(t, first), 4)
	for _, r := range traffic {
		r.WaitResponses(t, 20)
		r.StopAndCheck(t)
	}
	if after := webContainers(t, first); !maps.Equal(before, after) {
		t.Errorf("containers were restarted: %v, then %v", before, after)
	}

	t.Log("the API has a valid certificate at a server's IPv6 address")
	kubeconfig := filepath.Join(first.Dir, "kubeconfig")
	first.Troupe("credential", "create", "--user", "admin", "--group", "system:masters", kubeconfig)
	lab.Eventually(t, e2e.Timeout, "kubectl works over IPv6", func() error {
		out, err := worker.Command(t.Context(), lab.Kubectl(t), "--kubeconfig", kubeconfig, "--server", "https://"+netip.AddrPortFrom(hosts[2].Addr6, 7420).String(), "get", "nodes").CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})

	t.Log("a node that joins needs no flags, and other ranges are refused")
	late := c.Host("late")
	c.Invite(late, "node")
	late.Up()
	first.TroupeIn(e2e.PodManifest("late", "troupe-test:1", []string{"serve"}, "nodeName: late"), "apply", "-f", "-")
	e2e.WaitHTTP(t, first, e2e.URL(waitIPv6(t, first, "late"), 8080))
	// The cluster's IPv6 pod range is fd77:1::/56, from DualStackFlags.
	if _, stderr, code := first.TryUp("--pod-cidr", "10.244.0.0/16,fd99::/56", "--service-cidr", "10.96.0.0/16,"+e2e.ServiceRange6); code == 0 || !strings.Contains(stderr, "cannot change") {
		t.Errorf("another IPv6 range: exit code %d: %s", code, stderr)
	}
}
