//go:build integration && long

package cni_test

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// startForServices starts a node whose pod network is one plugin, and returns it with a client pod.
func startForServices(t *testing.T, plugin string) (*lab.Host, *corev1.Pod) {
	dir := t.TempDir()
	config := fmt.Sprintf(`{"cniVersion": "1.0.0", "name": "pods", "plugins": [{%s,
		"ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}], "dataDir": %q}}]}`, plugin, t.TempDir())
	if err := os.WriteFile(filepath.Join(dir, "10-pods.conflist"), []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	h := lab.NewHost(t, lab.Options{
		Switch: lab.NewSwitch(t), Settings: lab.SlowFailureDetection,
		Flags: []string{"--pod-network", "cni", "--pod-cidr", "10.244.0.0/16", "--service-cidr", "10.96.0.0/16", "--cni-conf-dir", dir, "--cni-bin-dir", "/usr/lib/cni"},
	})
	t.Cleanup(func() { _ = h.Command(context.Background(), "ip", "link", "del", "cni0").Run() }) // the bridge plugin never deletes it
	h.Exec("sysctl", "-w", "net.bridge.bridge-nf-call-iptables=0")                               // the agent must turn it on
	h.Up()
	h.LoadImages("troupe-test")
	h.TroupeIn(e2e.ShellPodManifest("client", "true", ""), "apply", "-f", "-")
	return h, e2e.WaitPod(t, h, "client", "is ready", e2e.IsReady)
}

func expectServiceName(t *testing.T, h *lab.Host, pod string, svc *corev1.Service) {
	t.Helper()
	e2e.WaitOutput(t, h, svc.Spec.ClusterIP, "exec", pod, "--", "troupe-test", "resolve", svc.Name)
}

// Troupe's Service rules and scale to zero also work on a third-party pod network. The last argument of WaitSource
// is the client address that the backend must see; the zero value accepts any.
func TestServicesWorkWithPlugins(t *testing.T) {
	t.Parallel()
	for name, plugin := range map[string]string{"bridge": `"type": "bridge", "isGateway": true, "hairpinMode": true`, "ptp": `"type": "ptp"`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h, client := startForServices(t, plugin)
			svc := e2e.DeployService(t, h, "web", "type: NodePort, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]")
			clusterIP, inClient, outside := netip.MustParseAddrPort(svc.Spec.ClusterIP+":80"), h.InPod(client.UID), e2e.OutsideClient(t, h)
			expectServiceName(t, h, "client", svc)
			e2e.WaitSource(t, "a pod", inClient, clusterIP, netip.MustParseAddr(client.Status.PodIP))
			e2e.WaitSource(t, "the backend itself", h.InPod(e2e.Pods(t, h, "web")[0].UID), clusterIP, netip.Addr{})
			e2e.WaitSource(t, "the node", h.In, clusterIP, netip.Addr{})
			e2e.WaitSource(t, "the node", h.In, netip.MustParseAddrPort("127.0.0.1:30080"), netip.Addr{})
			e2e.WaitSource(t, "a client", outside.In, netip.AddrPortFrom(h.Addr, 30080), netip.Addr{})
			for _, in := range []func(func() error) error{inClient, h.In} {
				// The idle Deployment scales to zero. The next connection must be held until a pod serves it, without a
				// retry.
				e2e.PutToSleep(t, h, "web")
				if _, err := e2e.SourceSeen(in, clusterIP, e2e.Timeout); err != nil {
					t.Fatalf("the first connection to a sleeping Service: %v", err)
				}
			}
		})
	}
}

// otherProxy acts like kube-proxy in its nftables mode: it forwards one Service, and drops new
// connections to the rest of the Service range.
const otherProxy = `table ip other-proxy {
	chain services { ip daddr %s tcp dport 80 dnat to %s:8080; }
	chain check { ct state new ip daddr 10.96.0.0/16 drop; }
	chain nat-prerouting { type nat hook prerouting priority -100; jump services; }
	chain nat-output { type nat hook output priority -100; jump services; }
	chain filter-forward { type filter hook forward priority 0; jump check; }
	chain filter-output { type filter hook output priority 0; jump check; }
}`

// With --service-rules=false, Troupe leaves Services to another proxy: it removes its rules and health check
// ports, and starts workloads that were scaled to zero. Cluster DNS must keep working.
func TestAnotherProxyForwardsServices(t *testing.T) {
	t.Parallel()
	h, client := startForServices(t, `"type": "ptp"`)
	svc := e2e.DeployService(t, h, "web", "type: LoadBalancer, externalTrafficPolicy: Local, ports: [{port: 80, targetPort: 8080}]")
	e2e.PutToSleep(t, h, "web")

	h.End()
	h.Options.Flags = append(h.Options.Flags, "--service-rules=false")
	h.Up()
	backend := e2e.WaitReady(t, h, "web", 1)[0] // nothing could wake it any more
	e2e.WaitOutput(t, h, "runs with --service-rules=false", "why", "deployment", "web")
	lab.Eventually(t, e2e.Timeout, "the Service rules are gone", func() error {
		if rules := h.Exec("nft", "list", "table", "ip", "troupe"); strings.Contains(rules, "default/web") || strings.Contains(rules, "reject") {
			return fmt.Errorf("the table is\n%s", rules)
		}
		return nil
	})
	if _, err := e2e.Get(h, e2e.URL(h.Addr, uint16(svc.Spec.HealthCheckNodePort))); err == nil || !strings.Contains(err.Error(), "refused") {
		t.Errorf("the health check port: %v", err)
	}

	h.Exec("nft", fmt.Sprintf(otherProxy, svc.Spec.ClusterIP, backend.Status.PodIP))
	defer h.Exec("nft", "delete", "table", "ip", "other-proxy")
	e2e.WaitSource(t, "a pod", h.InPod(client.UID), netip.MustParseAddrPort(svc.Spec.ClusterIP+":80"), netip.MustParseAddr(client.Status.PodIP))
	expectServiceName(t, h, "client", svc)
	h.TroupeIn(e2e.PodManifest("on-host", "troupe-test", []string{"signals"}, "hostNetwork: true", "dnsPolicy: ClusterFirstWithHostNet"), "apply", "-f", "-")
	e2e.WaitPod(t, h, "on-host", "is ready", e2e.IsReady)
	expectServiceName(t, h, "on-host", svc)
	h.Troupe("delete", "deployment", "web")
	e2e.WaitReady(t, h, "web", 0)
}
